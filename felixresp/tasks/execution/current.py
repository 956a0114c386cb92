"""The current run, for a plain task that wraps the user's, as Django's backend does."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from typing import TYPE_CHECKING

from felixresp.tasks.steps.concurrency import follow_asyncio_tasks
from felixresp.worker.failures import Failure

if TYPE_CHECKING:
    from felixresp.tasks.execution.run import Run

plain_run: ContextVar[Run] = ContextVar("felixresp.tasks.run")


async def cancellable(work: Awaitable[object]) -> object:
    """Await ``work`` in a plain task's own event loop.

    A timeout or a shutdown cancels it before it kills the process.
    """
    run = plain_run.get()
    run.inner = run.steps.main = asyncio.current_task()
    follow_asyncio_tasks()
    if run.on_inner_loop:
        run.on_inner_loop(run)

    try:
        return await work
    except asyncio.CancelledError as error:
        raise run.explained(error) from None
    finally:
        run.inner = None


@contextmanager
def untimed() -> Iterator[None]:
    """Pause the task's timeout for a block that is not its own work."""
    run = plain_run.get(None)
    if run is None:
        yield
        return

    before = run.untimed_until
    run.untimed_until = math.inf
    try:
        yield
    finally:
        run.untimed_until = before


def is_cancelled() -> bool:
    """Tell whether the task's job is cancelled."""
    run = plain_run.get(None)
    if run and run.needs_cancel_check:
        with untimed():
            run.check_for_cancel()
    return run is not None and run.is_cancelled


def gives_up(error: BaseException) -> bool:
    """Tell whether this error makes the task's job a dead letter."""
    run = plain_run.get()
    with untimed():
        run.attempts.load()
    return run.gives_up(Failure(error))


def uncounted_delay_s(error: BaseException) -> float | None:
    """Return how long the task's job waits if this error is no failure."""
    retry = plain_run.get().uncounted_retry(error)
    return retry.after if retry else None


def ending_at_waits() -> AbstractContextManager[None]:
    """Return a context manager that re-raises whatever has ended the run, such as a
    wait, even if the user's task has caught it."""
    run = plain_run.get(None)
    return run.steps if run else nullcontext()
