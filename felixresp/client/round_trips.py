"""Sequences of round trips, as generators that a plain or an async client can run."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator, Sequence
from typing import Any, TypeVar

T = TypeVar("T")
Command = tuple[str | bytes | int, ...]
# Yields a pipeline, and is sent its replies: those of RESP2, with text as str, and
# with the errors among them.
RoundTrips = Generator[list[Command], list[Any], T]


def ask(*commands: Command) -> RoundTrips[list[Any]]:
    """Raises the first error."""
    replies = yield list(commands)
    raise_first_error(replies, ignored=("BUSYGROUP",))
    return replies


def in_transaction(*commands: Command) -> RoundTrips[list[Any]]:
    """Return the replies within that of EXEC. Raises the first error."""
    replies: list[Any] = (yield from ask(("MULTI",), *commands, ("EXEC",)))[-1]
    return replies


def raise_first_error(replies: Sequence[Any], *, ignored: tuple[str, ...] = ()) -> None:
    """Look into the reply of EXEC too."""
    for reply in replies:
        for part in reply if isinstance(reply, list) else [reply]:
            if isinstance(part, Exception) and not str(part).startswith(ignored):
                raise part


def fields_of(reply: Any) -> dict[str, Any]:
    """A flat list of names and values as a dict, which is empty for an error reply.
    As on the server, the first of equal names counts."""
    words = reply if isinstance(reply, list) else []
    return dict(zip(words[-2::-2], words[::-2], strict=True))


def run_trips(trips: RoundTrips[T], send: Callable[[list[Command]], list[Any]]) -> T:
    try:
        commands = next(trips)
        while True:
            commands = trips.send(send(commands) if commands else [])
    except StopIteration as end:
        result: T = end.value
        return result


async def arun_trips(
    trips: RoundTrips[T], send: Callable[[list[Command]], Awaitable[list[Any]]]
) -> T:
    try:
        commands = next(trips)
        while True:
            commands = trips.send(await send(commands) if commands else [])
    except StopIteration as end:
        result: T = end.value
        return result
