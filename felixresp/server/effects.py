"""What a command asks of the server besides its reply: done after it or after EXEC,
or before it where the reply says that it is done.

CLIENT PAUSE holds requests until its end. A paused request waits at its connection, and
what is behind it too; who is blocked is not served, and no key is dropped because it
expired. While there is no pause nothing is asked for it but whether there is one.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from felixresp.commands.command import Command, Flags, find
from felixresp.commands.context import (
    After,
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
    Reload,
    Reset,
    ResumeClients,
    Save,
    Shutdown,
    Sleep,
    TimedReply,
)
from felixresp.commands.error_texts import CommandError
from felixresp.commands.table import COMMANDS
from felixresp.log import log_line
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Replies, Reply

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection
    from felixresp.server.server import Server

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
    """The reply, after what it has to wait for. That is part of the command's time,
    which was ``took_ns`` before."""
    reply, ctx = outcome.reply, connection.context
    for effect in outcome.effects:
        if isinstance(effect, After):
            began_ns = server.clock.ns()
            reply = _complete(effect, server, connection) or reply
            more_ns = server.clock.ns() - began_ns
            server.read_clock(ctx)
            if effect.request:
                server.statistics.extend(ctx, effect.request, effect.took_ns, more_ns)
            server.statistics.extend(ctx, request, took_ns, more_ns)
            took_ns += more_ns
    return reply


def _complete(effect: After, server: Server, connection: Connection) -> Reply:
    """Returns what takes the place of the command's reply, if anything."""
    match effect.effect:
        case Commit():
            committer = server.partition.committer
            committer.commit()
            # PostgreSQL has it later, and so has a disk that is full.
            connection.output.wait_for(committer.submitted)
        case TimedReply() as timed:
            return _reply_in_time(timed, server, connection)
        case Save():
            return server.partition.save()
        case Reload():
            server.unblocker.serve()  # Earlier changes of the same EXEC come first.
            return server.partition.reload()
        case Sleep(seconds):
            server.clock.sleep(seconds)
    return None


def _reply_in_time(timed: TimedReply, server: Server, connection: Connection) -> Reply:
    committer = server.partition.committer
    if timed.commit:
        committer.commit()
    seq = max(committer.watermark, committer.submitted if timed.commit else 0)
    if seq <= committer.durable or connection.replies_to_skip or connection.closing:
        return None
    data, late = (encode(reply, connection.resp) for reply in (timed.reply, timed.late))
    connection.output.put_timed(data, seq, timed.timeout_ms, late)
    return Replies(())  # The reply is queued already.


def apply(effect: Effect, server: Server, connection: Connection) -> None:
    """``connection`` is the one that the command came from."""
    match effect:
        case After():
            pass  # It was done before the reply.
        case Close():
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
            who = connection.address.decode("latin-1")
            log_line(f"SHUTDOWN from {who} asks for a stop", "info")
            server.stopped.set()
        case PauseClients(until_ms, everything):
            begin_pause(server, Pause(until_ms, everything=everything))
        case ResumeClients():
            end_pause(server)
        case Checkpoint():
            server.partition.begin_save()


def _kill(effect: Kill, server: Server, by: Connection) -> None:
    wanted = frozenset(effect.client_ids)
    for connection in server.connections():
        if connection is by and by.id in wanted:
            connection.end()
        elif connection.id in wanted:
            connection.kill()


class Pause:
    """``everything``: of reads too."""

    def __init__(self, until_ms: int, *, everything: bool) -> None:
        self.until_ms = until_ms
        self.everything = everything

    def join(self, other: Pause | None) -> Pause:
        """Two pauses are as long and as strict as either."""
        if other is None:
            return self
        until_ms = max(self.until_ms, other.until_ms)
        return Pause(until_ms, everything=self.everything or other.everything)

    def holds(self, client: Client, request: Sequence[bytes]) -> bool:
        try:
            command = find(COMMANDS, request)
        except CommandError:  # It will be refused.
            return False
        if self.everything:
            return True
        if command.name == b"exec":
            return any(_writes(queued) for queued, _ in client.queued or ())
        return _writes(command)


def begin_pause(server: Server, pause: Pause) -> None:
    server.pause = pause.join(server.pause)
    for connection in server.connections():
        connection.defer_input()
    server.timers.timer.touch()


def end_pause(server: Server) -> None:
    """Who was held back goes on."""
    server.pause = None
    server.read_clocks()  # What expired meanwhile is gone before anyone writes.
    server.unblocker.note_all()
    server.unblocker.serve()
    for connection in server.connections():
        if connection.busy and connection.waiter is None:
            connection.blocked = False
            server.ready(connection)


def _writes(command: Command) -> bool:
    return Flags.WRITE in command.flags or command.name in _LIKE_WRITES
