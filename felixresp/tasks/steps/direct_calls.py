"""Give a task that is called directly in a job's thread pool a context of its own.

Otherwise the calls of ``pool.map(charge, orders)`` would share one idempotency key, and
the names of their steps would collide.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any

from felixresp.tasks.message import TaskContext, pool_job, running_job
from felixresp.tasks.steps.concurrency import current_step
from felixresp.tasks.steps.direct import PoolSteps


def call_directly(function: Callable[..., Any], args: Any, kwargs: Any) -> Any:
    submitter = pool_job.get(None)
    # A thread that was given the job's context, as by ``to_thread``, has a running job.
    if submitter is None or running_job.get(None) or current_step.get():
        return function(*args, **kwargs)

    steps = PoolSteps(has_received_secret=submitter._steps.has_received_secret)
    own = TaskContext(shutdown=submitter.shutdown, _steps=steps)
    with _entered(own):
        value = function(*args, **kwargs)
    return _await_in(own, value) if inspect.iscoroutine(value) else value


async def _await_in(context: TaskContext, work: Awaitable[Any]) -> Any:
    with _entered(context):
        return await work


@contextmanager
def _entered(context: TaskContext) -> Iterator[None]:
    token = pool_job.set(context)
    try:
        yield
    finally:
        pool_job.reset(token)
