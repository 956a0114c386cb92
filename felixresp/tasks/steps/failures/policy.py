"""The option ``failed_steps``: whether a step's handled failure is stored."""

from __future__ import annotations

import os
from typing import Literal, get_args

FailedSteps = Literal["final", "retry"]

_VARIABLE = "FELIXRESP_FAILED_STEPS"


def check_policy(name: str, value: object) -> None:
    if value not in get_args(FailedSteps):
        msg = f'{name} is {value!r}: use "final" or "retry"'
        raise ValueError(msg)


def default_policy() -> str:
    """Return the policy of the tasks that name none. Raises ValueError."""
    value = os.getenv(_VARIABLE) or "final"
    check_policy(_VARIABLE, value)
    return value
