"""Refuse the environment variables that workers no longer read.

If a worker ignored them, a workflow would repeat its steps or become a dead letter.
"""

from __future__ import annotations

import os

# For each variable, the value that asks for today's behaviour, and the upgrade step.
_REMOVED = {
    "FELIXRESP_FAILED_STEPS": (
        "final",
        'give the tasks failed_steps="retry", or set the option FAILED_STEPS in Django',
    ),
    "FELIXRESP_POOL_CALLS": (
        "own",
        "submit task.__wrapped__ to thread pools, or task.func in Django",
    ),
}


def refuse_removed_variables() -> None:
    """Raise ValueError if a variable asks for a behaviour that it no longer gives."""
    for name, (harmless, step) in _REMOVED.items():
        if (value := os.getenv(name)) and value != harmless:
            msg = f"{name}={value} is no longer supported: {step}, and then unset it"
            raise ValueError(msg)
