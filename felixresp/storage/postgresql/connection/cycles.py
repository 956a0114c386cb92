"""Break the reference cycles that asyncpg leaves when it connects.

A server freezes long-lived objects (gc_tuning.py), so it might never collect them.
asyncpg's frames keep errors, whose tracebacks keep those frames. A caller cannot drop
these tracebacks: if the next host answers, it never sees the error.
"""

from __future__ import annotations

from collections.abc import Coroutine, Generator, Iterator
from types import CoroutineType, FrameType, coroutine
from typing import Any


@coroutine
def without_cycles(work: Coroutine[Any, Any, Any]) -> Generator[Any, None, Any]:
    """Await ``work``, and then clear the variables of each frame in which it waited."""
    frames: set[FrameType] = set()
    thrown: list[BaseException] = []
    try:
        while True:
            future = work.throw(thrown.pop()) if thrown else work.send(None)
            frames.update(_waiting_frames(work))
            try:
                yield future
            except BaseException as error:
                thrown.append(error)
            # The future may hold the error, whose traceback holds this frame: a cycle.
            del future
    except StopIteration as end:
        return end.value
    finally:
        while frames:
            frames.pop().clear()


def _waiting_frames(work: object) -> Iterator[FrameType]:
    while isinstance(work, CoroutineType) and work.cr_frame is not None:
        yield work.cr_frame
        work = work.cr_await
