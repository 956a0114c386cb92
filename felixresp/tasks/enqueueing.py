"""Enqueue calls in batches, within the application's hooks."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Iterable, Iterator
from contextlib import AsyncExitStack, ExitStack
from typing import TYPE_CHECKING, TypeVar

from felixresp.tasks import hooks, pipeline, producer
from felixresp.tasks.connection import in_thread, until
from felixresp.tasks.job import Job
from felixresp.tasks.task import Call

if TYPE_CHECKING:
    from felixresp.tasks.app import App

R = TypeVar("R")


def enqueue(
    app: App, calls: Iterable[Call[R]], loop: hooks.Loop = None
) -> list[Job[R]]:
    listed = _checked(calls)
    jobs: dict[int, Job[R]] = {}
    for batch in _batches(listed):
        with ExitStack() as stack:
            for call in batch:
                hooks.enter(stack, app.enqueue_hooks, call.message, loop)
            for stream, group in _by_stream(batch).items():
                with until(app.server.deadline(app.enqueue_timeout)):
                    entry_ids = producer.add_jobs(app.server, stream, group)
                jobs |= _jobs(stream, group, entry_ids)
    return [jobs[id(call)] for call in listed]


async def aenqueue(app: App, calls: Iterable[Call[R]]) -> list[Job[R]]:
    listed, timeout_s = _checked(calls), app.enqueue_timeout
    if len(listed) == 1 and not app.enqueue_hooks:  # The usual call: a fast path.
        task, message = listed[0].task, listed[0].message
        stream = task.queue.stream_for(message)
        (entry_id,) = await pipeline.add_jobs(app.server, stream, listed, timeout_s)
        return [Job(task, message.id, (stream, entry_id))]
    if any(map(_may_block, app.enqueue_hooks)):
        return await in_thread(enqueue, app, listed, asyncio.get_running_loop())
    jobs: dict[int, Job[R]] = {}
    for batch in _batches(listed):
        async with AsyncExitStack() as stack:
            for call in batch:
                await hooks.aenter(stack, app.enqueue_hooks, call.message)
            for stream, group in _by_stream(batch).items():
                entry_ids = await pipeline.add_jobs(
                    app.server, stream, group, timeout_s
                )
                jobs |= _jobs(stream, group, entry_ids)
    return [jobs[id(call)] for call in listed]


def _jobs(stream: str, calls: list[Call[R]], entry_ids: list[str]) -> dict[int, Job[R]]:
    """By the ``id()`` of each call."""
    return {
        id(call): Job(call.task, call.message.id, (stream, entry_id))
        for call, entry_id in zip(calls, entry_ids, strict=True)
    }


def _may_block(hook: hooks.Hook) -> bool:
    """In the event loop, a plain hook that holds a lock would deadlock."""
    inner = inspect.unwrap(hook)
    is_async = inspect.isasyncgenfunction(inner) or (
        hasattr(inner, "__aenter__") and not hasattr(inner, "__enter__")
    )
    is_ours = str(getattr(inner, "__module__", "")).startswith("felixresp.")
    return not (is_async or is_ours)


def _checked(calls: Iterable[Call[R]]) -> list[Call[R]]:
    listed = list(calls)
    for call in listed:
        if not isinstance(call, Call):
            msg = "enqueue_many takes calls: make each with task.prepare(...)"
            raise TypeError(msg)
    return listed


def _batches(calls: list[Call[R]]) -> Iterator[list[Call[R]]]:
    for at in range(0, len(calls), producer.BATCH_MAX):
        yield calls[at : at + producer.BATCH_MAX]


def _by_stream(calls: list[Call[R]]) -> dict[str, list[Call[R]]]:
    groups: dict[str, list[Call[R]]] = {}
    for call in calls:
        groups.setdefault(call.task.queue.stream_for(call.message), []).append(call)
    return groups
