"""Work deferred to the end of a turn: replies first, then the commit and the timer.

A turn is one pass of the event loop over all ready sockets. A callback may be
registered any number of times and runs once. Outside a turn, callbacks run as soon as
the loop is free.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from felixresp.server.net.output import Output


class Turn:
    """Collects callbacks and runs each once, in the order of registration."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._at_end: dict[Callable[[], None], None] = {}
        # Outputs whose replies are to be sent by the end of the turn, before its
        # commit.
        self.unsent: list[Output] = []
        self.running = False
        self.count = 0  # Turns since the last CONFIG RESETSTAT.
        self.alone = False  # The turn has one command, which has changed nothing yet.
        self.ended_ns = 0  # When the last command ended, if that was just now; else 0.
        self._end_scheduled = False

    def begin(self) -> None:
        self.running = True
        self.count += 1

    def send(self) -> None:
        """Send the replies that wait for no commit."""
        if self.unsent:
            unsent, self.unsent = self.unsent, []
            for output in unsent:
                output.flush()

    def end(self) -> None:
        self.running = self.alone = False
        self.send()
        at_end = self._at_end
        while at_end:
            for callback in at_end:
                del at_end[callback]
                callback()
                break  # The callback may have registered more.

    def at_end(self, callback: Callable[[], None]) -> None:
        self._at_end[callback] = None
        if not self.running and not self._end_scheduled:
            self._end_scheduled = True
            self._loop.call_soon(self._end_from_loop)

    def _end_from_loop(self) -> None:
        self._end_scheduled = False
        self.end()
