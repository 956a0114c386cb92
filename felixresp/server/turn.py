"""What is put off to the end of a turn: replies first, then the commit and the timer.

A turn reads every socket that has something. Whoever has work for its end says
so, once or often; outside a turn the end comes when the loop is free.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from felixresp.server.net.output import Output


class Turn:
    """Collects callbacks and runs each once, in the order they came."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._at_end: dict[Callable[[], None], None] = {}
        self.unsent: list[Output] = []  # They have replies that may need no commit.
        self.running = False
        self.count = 0  # So many turns began, since INFO's counters were set back.
        self.alone = False  # It is for one command, which has changed nothing yet.
        self.ended_ns = 0  # A command has just ended then; otherwise it is 0.
        self._promised = False

    def begin(self) -> None:
        self.running = True
        self.count += 1

    def send(self) -> None:
        """The replies leave that wait for no commit."""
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
                break  # The callback may have asked for more.

    def at_end(self, callback: Callable[[], None]) -> None:
        self._at_end[callback] = None
        if not self.running and not self._promised:
            self._promised = True
            self._loop.call_soon(self._keep_promise)

    def _keep_promise(self) -> None:
        self._promised = False
        self.end()
