"""Sequences of round trips, as generators that a plain or an async client can run."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator, Sequence
from typing import Any

Command = tuple[str | bytes | int, ...]
# Yields a pipeline, and is sent its replies: those of RESP2, with text as str, and
# with the errors among them.
type RoundTrips[T] = Generator[list[Command], list[Any], T]


def ask(*commands: Command) -> RoundTrips[list[Any]]:
    """Send the commands and return their replies. Raises the first error."""
    replies = yield list(commands)
    raise_first_error(replies, ignored=("BUSYGROUP",))
    return replies


def in_transaction(*commands: Command) -> RoundTrips[list[Any]]:
    """Run the commands in MULTI and return their replies. Raises the first error."""
    replies: list[Any] = (yield from ask(("MULTI",), *commands, ("EXEC",)))[-1]
    return replies


def raise_first_error(replies: Sequence[Any], *, ignored: tuple[str, ...] = ()) -> None:
    """Raise the first error among the replies, also within the reply of EXEC."""
    for reply in replies:
        for part in reply if isinstance(reply, list) else [reply]:
            if isinstance(part, Exception) and not str(part).startswith(ignored):
                raise part


def fields_of(reply: Any) -> dict[str, Any]:
    """Convert a flat list of names and values to a dict.

    An error reply gives an empty dict. As on the server, the first of equal names wins.
    """
    words = reply if isinstance(reply, list) else []
    return dict(zip(words[-2::-2], words[::-2], strict=True))


def run_trips[T](trips: RoundTrips[T], send: Callable[[list[Command]], list[Any]]) -> T:
    """Send each pipeline that the generator yields, and return its result."""
    try:
        commands = next(trips)
        while True:
            commands = trips.send(send(commands) if commands else [])
    except StopIteration as end:
        result: T = end.value
        return result


async def arun_trips[T](
    trips: RoundTrips[T], send: Callable[[list[Command]], Awaitable[list[Any]]]
) -> T:
    try:
        commands = next(trips)
        while True:
            commands = trips.send(await send(commands) if commands else [])
    except StopIteration as end:
        result: T = end.value
        return result
