"""A small part of what ``python -m tests.fuzz`` tries."""

from __future__ import annotations

from tests.fuzz.__main__ import search
from tests.seeds import SEED

INPUTS = 750


def test_bytes_mean_the_same_however_they_are_cut() -> None:
    search(INPUTS, seed=SEED + 1)
