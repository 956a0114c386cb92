"""What the server asks of the system's scheduler."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor

from felixresp.system.time_slice import shorten_slices


def test_short_slices_are_asked_for_and_nothing_else_changes() -> None:
    def ask() -> tuple[int, int, int]:
        before = os.getpriority(os.PRIO_PROCESS, 0)
        return before, shorten_slices(), os.getpriority(os.PRIO_PROCESS, 0)

    with ThreadPoolExecutor(1) as pool:  # for a thread of its own
        before, slice_ns, after = pool.submit(ask).result()

    assert slice_ns in {0, 100_000}  # older systems have none
    assert after == before
