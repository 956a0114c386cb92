"""A sweep keeps its first cases in CI's run for each change."""

from __future__ import annotations

from collections.abc import Iterable

import pytest


def long_after(count: int, cases: Iterable) -> list:
    """The cases for ``parametrize``. All but the first ``count`` have the mark long.

    A tuple holds the values of several parameters.
    """
    cases = list(cases)
    rows = (case if isinstance(case, tuple) else (case,) for case in cases[count:])
    return cases[:count] + [pytest.param(*row, marks=pytest.mark.long) for row in rows]
