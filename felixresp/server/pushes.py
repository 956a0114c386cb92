"""Server pushes: Pub/Sub messages and the MONITOR feed.

A message is encoded once for all subscribers. It is queued like a reply, so a message
about a change waits for that change's commit. A subscriber that does not read is
disconnected before it uses much memory.

MONITOR shows each command before it runs, and the monitor's own commands after.
Commands queued by MULTI are shown at EXEC. Passwords, admin commands and commands
denied by ACL are not shown, and large commands are truncated.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from felixresp.commands.channels import OTHER_SHARDS, Channels
from felixresp.commands.command import find
from felixresp.commands.context import Context
from felixresp.commands.error_texts import CommandError
from felixresp.commands.operations.slowlog import cut, redact
from felixresp.commands.ports import is_path
from felixresp.commands.row import Flags
from felixresp.commands.table import COMMANDS
from felixresp.commands.users.permission import is_refused
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Push, Simple
from felixresp.server.turn import Turn

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection

# Arguments are truncated to this, and a line ends with the argument that exceeds it.
_SHOWN_BYTES_MAX = 64 * 1024
_ESCAPES = {
    **{byte: b"\\x%02x" % byte for byte in range(256)},
    **{byte: bytes((byte,)) for byte in range(0x20, 0x7F)},
    **{ord(c): b"\\" + c.encode() for c in '\\"'},
    **dict(zip(b"\n\r\t\a\b", rb"\n \r \t \a \b".split(), strict=True)),
}


class Pushes:
    def __init__(
        self, channels: Channels, connections: Mapping[int, Connection], turn: Turn
    ) -> None:
        self._outbox = channels.outbox
        self._connections = connections
        self._turn = turn
        self.to_other_shards: Callable[[Push], None] = lambda _: None

    def deliver(self) -> None:
        """Queue what was published; it is sent at the end of the turn."""
        if not self._outbox:
            return

        messages = list(self._outbox)
        self._outbox.clear()
        for message in messages:
            encoded: dict[int, bytes] = {}
            for client_id in message.listeners:
                connection = self._connections.get(client_id)
                if client_id == OTHER_SHARDS and isinstance(message.push, Push):
                    self.to_other_shards(message.push)
                if connection is None or connection.closing:
                    continue  # Avoid encoding the message for nothing.

                resp = connection.resp
                if resp not in encoded:
                    encoded[resp] = encode(message.push, resp)
                if connection.push(encoded[resp]):
                    self._turn.at_end(connection.output.flush)


def feed(
    monitors: Mapping[int, Connection], ctx: Context, request: Sequence[bytes]
) -> Sequence[Simple]:
    """Show a request that is about to run to all monitors except its sender; return the
    lines."""
    lines = list(_lines(ctx, request))
    for monitor in list(monitors.values()):
        if monitor is not ctx.client:
            show(monitor, lines)
    return lines


def show(monitor: Connection, lines: Sequence[Simple]) -> None:
    for line in lines:
        monitor.reply(line)
    monitor.output.flush()
    monitor.check_monitor_limit()


def _lines(ctx: Context, request: Sequence[bytes]) -> Iterator[Simple]:
    """The lines for one request that is about to run."""
    client = ctx.client
    if ctx.unfinished is not None:
        return  # A long command is shown only when it begins.

    try:
        command = find(COMMANDS, request)
    except CommandError:
        return
    if Flags.ADMIN in command.flags or is_refused(ctx, command, request):
        return

    if client.queued is not None:
        if not command.immediate:
            return
        if command.name == b"exec" and not client.queue_failed:
            for _, queued in client.queued:
                yield _line(ctx, queued)
    yield _line(ctx, request)


def script_line(ctx: Context, request: Sequence[bytes]) -> Simple:
    return _line(ctx, request, b"lua")


def _line(ctx: Context, request: Sequence[bytes], origin: bytes = b"") -> Simple:
    arguments = b" ".join(_quoted_arguments(redact(request)))
    seconds, us = divmod(ctx.wall_us, 1_000_000)
    client = ctx.client
    address = origin or client.address
    if is_path(address):
        address = b"unix:" + address.removesuffix(b":0")
    where = b"%d %b" % (client.db, address)
    return Simple(b"%d.%06d [%b] %b" % (seconds, us, where, arguments))


def _quoted_arguments(request: Sequence[bytes]) -> Iterator[bytes]:
    shown_bytes = 0
    for index, argument in enumerate(request):
        if shown_bytes > _SHOWN_BYTES_MAX:
            yield b"... (%d more arguments)" % (len(request) - index)
            return
        yield b'"%b"' % _quote(cut(argument, _SHOWN_BYTES_MAX))
        shown_bytes += len(argument)


def _quote(argument: bytes) -> bytes:
    return b"".join([_ESCAPES[byte] for byte in argument])
