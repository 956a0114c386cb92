"""Sequences of round trips, as generators that a plain or an async client can run."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator
from typing import Any, TypeVar

from felixresp.tasks.connection import raise_first_error
from felixresp.tasks.queues import Command

T = TypeVar("T")
# Yields a pipeline, and is sent its replies, with the errors among them.
Steps = Generator[list[Command], list[Any], T]


def ask(*commands: Command) -> Steps[list[Any]]:
    """Raises the first error."""
    replies = yield list(commands)
    raise_first_error(replies, ignored=("BUSYGROUP",))
    return replies


def run_steps(steps: Steps[T], send: Callable[[list[Command]], list[Any]]) -> T:
    try:
        commands = next(steps)
        while True:
            commands = steps.send(send(commands) if commands else [])
    except StopIteration as end:
        result: T = end.value
        return result


async def arun_steps(
    steps: Steps[T], send: Callable[[list[Command]], Awaitable[list[Any]]]
) -> T:
    try:
        commands = next(steps)
        while True:
            commands = steps.send(await send(commands) if commands else [])
    except StopIteration as end:
        result: T = end.value
        return result
