"""A small part of what ``python -m tests.protocol.fuzz`` tries."""

from __future__ import annotations

from tests.protocol.fuzz.__main__ import search
from tests.support.seeds import SEED, rounds

INPUTS = rounds(250)


def test_bytes_mean_the_same_however_they_are_cut() -> None:
    search(INPUTS, seed=SEED + 1)
