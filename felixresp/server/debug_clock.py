"""Moves the server's clock for a test, and back: DEBUG ADVANCE.

The caller of a jump is blocked while the server serves all earlier input, moves the
clock, and runs its timer until nothing is due. Other clients are served in between.

A reset goes back in time, which no deadline expects. So it needs an empty server, and
restarts everything that holds a time.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from felixresp.commands.error_texts import CommandError
from felixresp.engine.due import NEVER
from felixresp.log import log_line
from felixresp.protocol.reply import Error
from felixresp.server.effects import end_pause

if TYPE_CHECKING:
    from felixresp.server.server import Server

_AHEAD_MS_MAX = 36_525 * 86_400_000  # Due times have at most 13 digits.
_TOO_FAR = b"ERR DEBUG ADVANCE moves the clock at most 100 years ahead of the real time"
_NOT_EMPTY = Error(
    b"ERR DEBUG ADVANCE RESET needs an empty server, as keys hold future times: send"
    b" FLUSHALL first"
)
_WARNING = (
    "DEBUG ADVANCE has moved the clock: this server is for tests only, and its data"
    " directory must be thrown away afterwards"
)


class DebugClock:
    def __init__(self, server: Server) -> None:
        self._server = server
        self._has_warned = False
        # The running jumps, each with its length in ms.
        self._jumps: dict[asyncio.Task[None], int] = {}

    def advance(self, ms: int, client_id: int) -> None:
        """Begin a jump, whose end unblocks the client. Raises CommandError."""
        if self._server.clock.ahead_ms + sum(self._jumps.values()) + ms > _AHEAD_MS_MAX:
            raise CommandError(_TOO_FAR)
        task = asyncio.get_running_loop().create_task(self._jump(ms, client_id))
        self._jumps[task] = ms
        task.add_done_callback(self._jumps.pop)

    async def _jump(self, ms: int, client_id: int) -> None:
        server = self._server
        await self._serve_earlier_input()
        if not server.stopped.is_set():
            self._move_clock(ms)
        while not server.stopped.is_set() and server.timers.run_now():
            await asyncio.sleep(0)
        server.unblock(client_id, error=False)

    async def _serve_earlier_input(self) -> None:
        """Serve the input that came before the jump, so that an ack or a disconnect
        that a test has sent first takes effect first."""
        server, now_ms = self._server, self._server.clock.now_ms
        asked_ms = now_ms()
        while server.catch_up(now_ms()) < min(asked_ms, now_ms()):
            await asyncio.sleep(0)
        await asyncio.sleep(0)  # A closed connection is forgotten by a callback.

    def _move_clock(self, ms: int) -> None:
        server = self._server
        if not self._has_warned:
            self._has_warned = True
            log_line(_WARNING)

        server.read_clocks()
        server.timers.end_minute_before(server.now_ms + ms)
        server.clock.set_ahead(server.clock.ahead_ms + ms)
        server.outage_watch.restart(server.clock.now_ms())
        self._shift_connections(ms)

        server.read_clocks()
        # Time out the blocked reads before other timers run, so that none gets a job
        # that came due only after its timeout.
        server.timers.time_out_waits(server.now_ms)

    def reset(self) -> Error | None:
        """Return to the real time."""
        server = self._server
        if any(map(len, server.dataset.keyspace.databases)):
            return _NOT_EMPTY
        ahead_ms = server.clock.ahead_ms
        if not ahead_ms:
            return None

        server.timers.time_out_waits(NEVER)
        server.clock.set_ahead(0)
        self._shift_connections(-ahead_ms)
        server.restart_timing()
        failure = server.dataset.reload()  # The keyspace's statistics hold times too.

        if server.pause is not None:
            end_pause(server)
        for connection in server.connections():
            server.read_clock(connection.context)
        return failure

    def _shift_connections(self, ms: int) -> None:
        """Keep connections from aging in a jump, so that ``timeout`` closes none."""
        for connection in self._server.connections():
            connection.created_ms += ms
            connection.active_ms += ms
