"""Scripts that run long: keeping the server alive, and undoing those that are ended.

While a script runs, the event loop does not. So the script calls back now and then, and
busy_replies.py answers the other clients. No other command, timer or commit runs. This
module must stay interpreted: compiled code never lets the heartbeat's thread run.

Nothing of a running script is journaled, so the store has the state before it. To undo
it, all clients are paused until the earlier changes are durable, and the data is loaded
again. Meanwhile no checkpoint starts, and new changes in memory are discarded.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from felixresp.commands.context import Client
from felixresp.commands.scripts.script_run import ScriptRun
from felixresp.engine.due import NEVER
from felixresp.log import log_line
from felixresp.server.busy_replies import serve
from felixresp.server.effects import Pause, begin_pause
from felixresp.storage.shared import SharedStore
from felixresp.system.systemd import notify_alive

if TYPE_CHECKING:
    from felixresp.server.server import Server

# Once a script has run this long, the server accepts clients, greets links and answers
# probes, so that standbys do not take the server for hung.
_LONG_MS: Final = 250
_SERVE_MS: Final = 20
_SCRIPT_SHARE: Final = 4  # The script gets this many times the other clients' time.
_ALIVE_MS: Final = 250
_POLL_S: Final = 0.001


class LongScripts:
    def __init__(self, server: Server) -> None:
        self._server = server
        self._serve_at_ms = self._alive_at_ms = 0
        self._logged_ns = 0  # The start of the script that was logged last.
        self._began_ms: int | None = None  # When this turn's first long script began.

    def while_running(self, caller: Client, took_ms: int) -> None:
        """Called by a running script: show signs of life, and answer other clients."""
        server = self._server
        now_ms = server.clock.now_ms()
        # Report the server as alive, since a script that calls back can still be
        # killed.
        if now_ms >= self._alive_at_ms:
            self._alive_at_ms = now_ms + _ALIVE_MS
            notify_alive()
            if isinstance(server.dataset.store, SharedStore):
                server.dataset.store.keep_alive()

        run = server.scripting.running
        is_busy = 0 < server.settings.busy_reply_threshold <= took_ms
        if run is None or not (is_busy or took_ms >= _LONG_MS):
            return

        self._begin_outage(now_ms - took_ms)
        server.outage_watch.note_script(now_ms)
        # Advance the time only for TIME: no key expires during a script.
        run.ctx.wall_us = server.clock.wall_us()
        if is_busy and run.began_ns != self._logged_ns:
            self._log(run, took_ms)

        if now_ms >= self._serve_at_ms:
            serve(server, run, caller, is_busy=is_busy)
            ended_ms = server.clock.now_ms()
            share_ms = _SCRIPT_SHARE * (ended_ms - now_ms)
            self._serve_at_ms = ended_ms + max(_SERVE_MS, share_ms)

    def _log(self, run: ScriptRun, took_ms: int) -> None:
        self._logged_ns = run.began_ns
        log_line(
            f"the script {run.name.decode()} has run for {took_ms} ms: other clients"
            f" get BUSY until it ends or is killed"
        )

    def _begin_outage(self, began_ms: int) -> None:
        if self._began_ms is None:
            self._began_ms = began_ms
            # The end of the turn is early enough, as no claim expires before it.
            self._server.turn.at_end(self._end_outage)

    def _end_outage(self) -> None:
        assert self._began_ms is not None
        began_ms, self._began_ms = self._began_ms, None
        self._note_outage(began_ms)

    def _note_outage(self, began_ms: int) -> None:
        """Excuse the time since ``began_ms``, in which nobody was served, so that
        neither a claim nor a client times out because of it."""
        server = self._server
        now_ms = server.clock.now_ms()
        server.dataset.keyspace.ledger.outages.scripts.note(began_ms, now_ms)
        lost_ms = now_ms - began_ms
        for connection in server.connections():
            connection.active_ms = min(connection.active_ms + lost_ms, now_ms)

    def undo(self, reason: bytes) -> None:
        """Undo the changes of the current command, or of its EXEC."""
        server = self._server
        log_line(f"{reason.decode().removeprefix('ERR ')}: the data is loaded again")
        earlier_pause = server.pause

        server.channels.outbox.clear()
        begin_pause(server, Pause(NEVER, everything=True))
        began_ms = server.now_ms if self._began_ms is None else self._began_ms
        server.dataset.begin_undo(began_ms)
        asyncio.get_running_loop().call_soon(self._finish_undo, earlier_pause, began_ms)

    def _finish_undo(self, earlier_pause: Pause | None, began_ms: int) -> None:
        """Reload the data once the earlier changes are durable, and resume clients."""
        server = self._server
        dataset, committer = server.dataset, server.dataset.committer
        if dataset.undoing:
            # The reload keeps only what is durable. So first confirm the sent pops, or
            # they would be delivered twice, and wait until all earlier changes are
            # committed.
            committer.pop_grace.end_all()
            committer.commit()
            if committer.durable < committer.open_seq - 1:
                dataset.tick_soon()
                loop = asyncio.get_running_loop()
                loop.call_later(_POLL_S, self._finish_undo, earlier_pause, began_ms)
                return

            # Drop the connections' references to the old data.
            for connection in server.connections():
                connection.attachment, connection.last_claims = None, ()
            dataset.finish_undo()
            self._note_outage(began_ms)

        # The timer ends the pause, after checking that this server is still the
        # primary.
        server.pause = earlier_pause or Pause(server.clock.now_ms(), everything=True)
        server.timers.timer.touch()
