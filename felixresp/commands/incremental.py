"""Commands that look at very much: others have their turn in between."""

from __future__ import annotations

from collections.abc import Callable, Generator
from functools import partial
from typing import Final

from felixresp.commands.context import Context, Unfinished
from felixresp.protocol.reply import Reply

# Steps say what they cost: one is a group that is looked at. After so many, which take
# about two milliseconds, others have their turn.
_TURN: Final = 200

Steps = Generator[int, None, Reply]


def run_incrementally(steps: Steps) -> Reply | Unfinished:
    """What the steps return, when they are all done."""
    left = _TURN
    while left > 0:
        try:
            left -= next(steps)
        except StopIteration as end:
            reply: Reply = end.value
            return reply
    return Unfinished(lambda _: run_incrementally(steps))


def step_by_step(
    step: Callable[[Context], Reply | None], ctx: Context
) -> Reply | Unfinished:
    """One step a turn, until it returns something. A step that named itself as the next
    one would hold itself, and all that it has gathered would stay in memory."""
    reply = step(ctx)
    return Unfinished(partial(step_by_step, step)) if reply is None else reply
