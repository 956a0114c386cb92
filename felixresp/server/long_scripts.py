"""Scripts that run long: answering BUSY meanwhile, and undoing those that are ended.

While a script runs, the event loop does not. So the script calls back now and then, and
clients that wait for nothing else get BUSY. No other command, timer or commit runs.

Nothing of a running script is journaled, so the store has the state before it. To undo
it, all clients are paused until the earlier changes are durable, and the data is loaded
again. Meanwhile no checkpoint starts, and new changes in memory are discarded.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from felixresp.commands.command import find
from felixresp.commands.context import Client, Outcome
from felixresp.commands.error_texts import NO_AUTH, CommandError
from felixresp.commands.row import Flags
from felixresp.commands.table import COMMANDS
from felixresp.engine.due import NEVER
from felixresp.log import log_line
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Error, Reply
from felixresp.protocol.router_link import ADOPT, REPORT
from felixresp.server.effects import Pause, begin_pause
from felixresp.server.net import routed
from felixresp.storage.shared import SharedStore
from felixresp.system.systemd import notify_alive

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection
    from felixresp.server.server import Server

_SERVE_MS: Final = 20
_ALIVE_MS: Final = 500
_POLL_S: Final = 0.001
_REQUESTS_MAX: Final = 128  # For one client at a time.
_SERVED: Final = (
    b"auth",
    b"hello",
    b"script|kill",
    b"function|kill",
    b"function|stats",
)


def _is_harmless_order(connection: Connection, request: list[bytes]) -> bool:
    """Whether a router needs this to get SCRIPT KILL through on a new link."""
    return request[0] == connection.router_mark and request[1] in (ADOPT, REPORT)


class LongScripts:
    def __init__(self, server: Server) -> None:
        self._server = server
        self._serve_at_ms = self._alive_at_ms = 0

    def while_running(self, caller: Client, took_ms: int) -> None:
        server = self._server
        now_ms = server.clock.now_ms()
        if now_ms >= self._alive_at_ms:  # The script's time limit bounds this stall.
            self._alive_at_ms = now_ms + _ALIVE_MS
            notify_alive()
            if isinstance(server.partition.store, SharedStore):
                server.partition.store.show_life()
        run = server.scripting.running
        busy = took_ms >= server.settings.busy_reply_threshold
        if run is not None and busy and now_ms >= self._serve_at_ms:
            self._serve_at_ms = now_ms + _SERVE_MS
            for connection in server.listener.buffer_input(caller):
                self._answer(connection, Error(run.busy_text))

    def _answer(self, connection: Connection, busy: Error) -> None:
        """Answer requests up to the first that has to wait for the script's end."""
        for _ in range(_REQUESTS_MAX):
            request = connection.request_out_of_turn()
            if request is not None and _is_harmless_order(connection, request):
                line = routed.obey(self._server, connection, connection.requests.pop())
                connection.transport.write(line)
                continue
            reply = None if request is None else self._reply(connection, request, busy)
            if reply is None:
                return
            connection.requests.pop()
            # The reply reveals no data, so it need not wait for a commit.
            connection.transport.write(encode(reply, connection.resp))

    def _reply(
        self, connection: Connection, request: list[bytes], busy: Error
    ) -> Reply:
        try:
            command = find(COMMANDS, request)
        except CommandError:
            return None
        if connection.unauthenticated and not command.no_auth:
            return Error(NO_AUTH)
        if command.name not in _SERVED:
            return None if Flags.ALLOW_BUSY in command.flags else busy
        answer = self._server.dispatch(connection.context, request)
        connection.context.not_run = False
        return answer.reply if isinstance(answer, Outcome) else answer  # type: ignore[return-value]

    def undo(self, reason: bytes) -> None:
        """Undo the changes of the current command, or of its EXEC."""
        server = self._server
        log_line(f"{reason.decode().removeprefix('ERR ')}: the data is loaded again")
        earlier_pause = server.pause
        server.channels.outbox.clear()
        begin_pause(server, Pause(NEVER, everything=True))
        server.partition.begin_undo()
        asyncio.get_running_loop().call_soon(self._finish_undo, earlier_pause)

    def _finish_undo(self, earlier_pause: Pause | None) -> None:
        server = self._server
        partition, committer = server.partition, server.partition.committer
        if partition.undoing:
            committer.pop_grace.end_all()
            committer.commit()
            if committer.durable < committer.open_seq - 1:
                partition.tick_soon()
                loop = asyncio.get_running_loop()
                loop.call_later(_POLL_S, self._finish_undo, earlier_pause)
                return
        partition.finish_undo()
        # The timer ends the pause, once it has checked the lease.
        server.pause = earlier_pause or Pause(server.clock.now_ms(), everything=True)
        server.timers.timer.touch()
