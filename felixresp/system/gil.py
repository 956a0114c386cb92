"""Let other threads run during a long loop of compiled code, which never gives up the
GIL. Two seconds without a heartbeat cause a failover. This module must stay
interpreted."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final, TypeVar

_T = TypeVar("_T")
SLICE: Final = 1024  # Short steps that may run without a break.


def let_threads_run() -> None:
    """Entering the interpreter is enough: a thread that waits gets the GIL."""


def in_slices(items: Iterable[_T]) -> Iterator[list[_T]]:
    """Between two slices, a thread that waits gets the GIL. Pairs stay together."""
    iterator = iter(items)
    while batch := list(islice(iterator, SLICE)):
        yield batch
