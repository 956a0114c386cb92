"""Give a task that is called directly in a job's thread pool a context of its own.

Otherwise the calls of ``pool.map(charge, orders)`` would share one idempotency key, and
the names of their steps would collide.
"""

from __future__ import annotations

import inspect
import os
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any

from felixresp.tasks.message import TaskContext, pool_job, running_job
from felixresp.tasks.steps.concurrency import current_step
from felixresp.tasks.steps.direct import PoolSteps

_VARIABLE = "FELIXRESP_POOL_CALLS"


def pool_calls_share_job() -> bool:
    """Tell whether such calls keep the job's ID and steps. Raises ValueError."""
    value = os.getenv(_VARIABLE) or "own"
    if value not in {"own", "shared"}:
        msg = f'{_VARIABLE} is {value!r}: use "own" or "shared"'
        raise ValueError(msg)
    return value == "shared"


def call_directly(function: Callable[..., Any], args: Any, kwargs: Any) -> Any:
    submitter = pool_job.get(None)
    # A thread that was given the job's context, as by ``to_thread``, has a running job.
    if submitter is None or running_job.get(None) or current_step.get():
        return function(*args, **kwargs)
    if pool_calls_share_job():
        return function(*args, **kwargs)

    own = TaskContext(shutdown=submitter.shutdown, _steps=PoolSteps())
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
