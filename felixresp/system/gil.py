"""Let other threads run during a long loop of compiled code, which never gives up the
GIL.

A thread sends the heartbeats, and by default two seconds without one cause a failover.
This module must not be compiled: only the interpreter hands the GIL over.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

SLICE: Final = 1024  # How many short steps may run before other threads get a turn.


def let_threads_run() -> None:
    """Let a waiting thread take the GIL. Calling an interpreted function is enough."""


def in_slices[T](items: Iterable[T]) -> Iterator[list[T]]:
    """Yield the items in lists, and let a waiting thread take the GIL between them.
    SLICE is even, so a field and its value stay together."""
    iterator = iter(items)
    while batch := list(islice(iterator, SLICE)):
        yield batch
