"""Side effects of commands on the server, including CLIENT PAUSE.

An effect is applied after its command or after EXEC, or before the reply if the reply
reports that it is done.

During a pause, an affected request waits at its connection, as do those behind it.
Blocked readers are not served, and expired keys are not deleted. Without a pause, the
only cost is checking that there is none.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from felixresp.commands.command import Command, find
from felixresp.commands.context import (
    After,
    AskForEvents,
    Checkpoint,
    Client,
    Close,
    Commit,
    Effect,
    HangUp,
    Kill,
    Monitor,
    Outcome,
    PauseClients,
    PauseForBackup,
    Reload,
    Reset,
    ResetClock,
    ResumeClients,
    Rewrite,
    Save,
    ShareUsers,
    Shutdown,
    Sleep,
    TimedReply,
)
from felixresp.commands.error_texts import CommandError
from felixresp.commands.row import Flags
from felixresp.commands.table import COMMANDS
from felixresp.log import log_line
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Replies, Reply

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection
    from felixresp.server.server import Server

# Commands that a pause of writes holds, although they lack the WRITE flag.
_LIKE_WRITES = frozenset(
    (b"eval", b"evalsha", b"fcall", b"pfcount", b"publish", b"spublish")
)


def reply_after(
    outcome: Outcome,
    server: Server,
    connection: Connection,
    request: Sequence[bytes],
    took_ns: int,
) -> Reply:
    """Run the effects that the reply must wait for, and return the reply. Their time is
    added to the command's ``took_ns``."""
    reply, ctx = outcome.reply, connection.context
    for effect in outcome.effects:
        if isinstance(effect, After):
            began_ns = server.clock.ns()
            reply = _run_before_reply(effect, server, connection) or reply
            more_ns = server.clock.ns() - began_ns
            server.read_clock(ctx)
            if effect.request:
                server.statistics.extend(ctx, effect.request, effect.took_ns, more_ns)
            server.statistics.extend(ctx, request, took_ns, more_ns)
            took_ns += more_ns
    return reply


def _run_before_reply(effect: After, server: Server, connection: Connection) -> Reply:
    """Run one effect; return a reply that replaces the command's, if any."""
    match effect.effect:
        case Commit():
            committer = server.dataset.committer
            committer.commit()
            # The commit may not be durable yet: PostgreSQL confirms it later, and on a
            # full disk it waits for room.
            connection.output.wait_for(committer.submitted)
        case TimedReply() as timed:
            return _reply_in_time(timed, server, connection)
        case Save():
            return server.dataset.save()
        case Reload():
            # Serve the readers that earlier commands of the same EXEC have woken,
            # before the reload.
            server.unblocker.serve()
            return server.dataset.reload()
        case ResetClock():
            return server.debug_clock.reset()
        case Sleep(seconds):
            server.clock.sleep(seconds)
        case ShareUsers(reply) if server.bus and not connection.replies_to_skip:
            server.bus.confirm_users(connection, reply)
            return Replies(())
        case AskForEvents() if server.bus:
            server.bus.ask_for_events(connection)
    return None


def _reply_in_time(timed: TimedReply, server: Server, connection: Connection) -> Reply:
    committer = server.dataset.committer
    if timed.commit:
        committer.commit()

    seq = max(committer.watermark, committer.submitted if timed.commit else 0)
    if seq <= committer.durable or connection.replies_to_skip or connection.closing:
        return None
    data, late = (encode(reply, connection.resp) for reply in (timed.reply, timed.late))
    connection.output.put_timed(data, seq, timed.timeout_ms, late)
    return Replies(())  # The reply is queued already.


def apply(effect: Effect, server: Server, connection: Connection) -> None:
    """Apply an effect of a command from ``connection``."""
    match effect:
        case After():
            pass  # Already run by reply_after().
        case Close():
            connection.dismiss()
            connection.end()
        case HangUp():
            connection.kill()
        case Monitor():
            connection.monitoring = True
            server.monitors[connection.id] = connection
        case Reset():
            connection.monitoring = False
            server.monitors.pop(connection.id, None)
            connection.defer_input()
        case Kill():
            _kill(effect, server, connection)
        case Shutdown():
            address = connection.address.decode("latin-1")
            log_line(f"SHUTDOWN from {address} asks for a stop", "info")
            server.stopped.set()
        case PauseClients(until_ms, everything):
            begin_pause(server, Pause(until_ms, everything=everything))
        case ResumeClients():
            end_pause(server)
        case PauseForBackup():
            _pause_for_backup(server, connection)
        case Checkpoint():
            if isinstance(effect, Rewrite):
                server.dataset.store.statistics.rewrites.scheduled = True
            server.dataset.begin_save()


def _kill(effect: Kill, server: Server, killer: Connection) -> None:
    wanted = frozenset(effect.client_ids)
    for connection in server.connections():
        if connection.id in wanted:
            connection.dismiss()
        if connection is killer and killer.id in wanted:
            connection.end()
        elif connection.id in wanted:
            connection.kill()


class Pause:
    """A CLIENT PAUSE: of writes, or with ``everything`` of reads too."""

    def __init__(
        self, until_ms: int, *, everything: bool, for_backup: bool = False
    ) -> None:
        self.until_ms = until_ms
        # When the pause would end if no backup were part of it.
        self.without_backup_ms = 0 if for_backup else until_ms
        self.everything = everything

    def join(self, other: Pause | None) -> Pause:
        """Merge two pauses: the later end and the stricter mode win."""
        if other is None:
            return self
        until_ms = max(self.until_ms, other.until_ms)
        joined = Pause(until_ms, everything=self.everything or other.everything)
        joined.without_backup_ms = max(self.without_backup_ms, other.without_backup_ms)
        return joined

    def holds(self, client: Client, request: Sequence[bytes]) -> bool:
        try:
            command = find(COMMANDS, request)
        except CommandError:  # An invalid request is refused, not held.
            return False
        if self.everything:
            return True
        if command.name == b"exec":
            return any(_is_write(queued) for queued, _ in client.queued or ())
        return _is_write(command)


def begin_pause(server: Server, pause: Pause) -> None:
    server.pause = pause.join(server.pause)
    for connection in server.connections():
        connection.defer_input()
    server.timers.timer.touch()


def _pause_for_backup(server: Server, connection: Connection) -> None:
    def lift() -> None:
        # Only move the end of the pause. The timer ends it, after checking that this
        # server is still the primary.
        if server.pause is not None:
            server.pause.until_ms = server.pause.without_backup_ms
            server.timers.timer.touch()

    until_ms = server.dataset.backups.take_snapshot(connection.id, server.now_ms, lift)
    if until_ms is not None:
        begin_pause(server, Pause(until_ms, everything=False, for_backup=True))


def end_pause(server: Server) -> None:
    """End the pause, and resume the clients that it held."""
    server.pause = None
    server.dataset.backups.pause.note_resumed()
    server.read_clocks()  # Delete keys that expired meanwhile before any write.
    server.unblocker.note_all()
    server.unblocker.serve()
    for connection in server.connections():
        if connection.busy and connection.waiter is None:
            connection.blocked = False
            server.ready(connection)


def _is_write(command: Command) -> bool:
    return Flags.WRITE in command.flags or command.name in _LIKE_WRITES
