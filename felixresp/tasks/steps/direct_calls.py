"""Give a task that is called directly in a job's thread pool a context of its own.

Otherwise the calls of ``pool.map(charge, orders)`` would share one idempotency key.
"""

from __future__ import annotations

import inspect
import json
import threading
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from pydantic_core import to_jsonable_python

from felixresp.tasks.codec.values import parts_of
from felixresp.tasks.message import TaskContext, derived_job_id, pool_job, running_job
from felixresp.tasks.steps.concurrency import current_step, pool_call_position
from felixresp.tasks.steps.direct import PoolSteps

_digest_lock = threading.Lock()


def call_directly(
    task: str, function: Callable[..., Any], args: Any, kwargs: Any
) -> Any:
    submitter = pool_job.get(None)
    # A thread that was given the job's context, as by ``to_thread``, has a running job.
    if submitter is None or running_job.get(None) or current_step.get():
        return function(*args, **kwargs)

    own = TaskContext(
        _call_id(submitter, task, args, kwargs),
        shutdown=submitter.shutdown,
        _steps=PoolSteps(submitter._steps),
    )
    with _entered(own):
        value = function(*args, **kwargs)
    return _await_in(own, value) if inspect.iscoroutine(value) else value


def _call_id(job: TaskContext, task: str, args: Any, kwargs: Any) -> str:
    """Return the ID that this call gets in every run of the job.

    It follows from the arguments, since threads begin in any order and a retry may
    submit fewer calls. Equal calls are interchangeable, so they are counted.
    """
    digests = {
        str(name): _digest_of(job, (task, name), value)
        for name, value in (*enumerate(args), *sorted(kwargs.items()))
    }
    position = pool_call_position() if None in digests.values() else None
    first_id = derived_job_id(job.id, [job.id, task, digests, position])
    return derived_job_id(job.id, [first_id, job._next_number(first_id)])


def _digest_of(job: TaskContext, parameter: object, value: object) -> str | None:
    """Return an argument's digest, or None if it has no JSON form.

    An object that the calls share is read once, before any of them can change it. It
    may be a large table, or a dict for their results.
    """
    with _digest_lock:
        latest = job._latest_arguments.get(parameter)
        if latest is None or latest[0] is not value:
            try:
                digest = derived_job_id("", [_as_data(value)])
            except Exception:  # A serializer may raise anything.
                digest = None
            latest = job._latest_arguments[parameter] = value, digest
    return latest[1]


def _as_data(value: object) -> object:
    """Return JSON data that is the same in every process, or raise."""
    if isinstance(value, Iterator):
        msg = "an iterator can be read only once"
        raise TypeError(msg)
    if (parts := parts_of(value)) is None:
        # A row of Django is known by its primary key.
        data = [type(value).__name__, pk] if (pk := getattr(value, "pk", 0)) else value
        return to_jsonable_python(data, bytes_mode="base64")
    pairs = [[_as_data(key), _as_data(part)] for key, part in parts]
    return sorted(pairs, key=json.dumps) if isinstance(value, Mapping) else pairs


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
