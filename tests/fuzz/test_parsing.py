"""A small part of what ``python -m tests.fuzz`` tries."""

from __future__ import annotations

import random

from tests.fuzz.__main__ import search

INPUTS = 750


def test_bytes_mean_the_same_however_they_are_cut() -> None:
    search(INPUTS, seed=1)
    search(INPUTS, seed=random.randrange(10**9))
