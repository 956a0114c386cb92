"""Answer other clients while a script runs.

From the start of a long script, clients can connect and health checks are answered.
After busy-reply-threshold, a request gets BUSY unless it touches no data. These replies
reveal no data, so they need not wait for a commit.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from felixresp.commands.clients.transactions import end_multi
from felixresp.commands.command import find
from felixresp.commands.context import Client, Outcome, Shutdown
from felixresp.commands.error_texts import NO_AUTH, CommandError, exec_abort
from felixresp.commands.operations.sentinel import sentinel_commands
from felixresp.commands.ports import PortKind
from felixresp.commands.row import Flags
from felixresp.commands.scripts.script_run import ScriptRun
from felixresp.commands.table import COMMANDS
from felixresp.protocol.encoder import encode
from felixresp.protocol.probe import PROBE
from felixresp.protocol.reply import Error, Reply
from felixresp.protocol.router_link import ADOPT, DISCARD, ELSEWHERE, REPORT
from felixresp.server import effects
from felixresp.server.net import routed
from felixresp.server.net.connection import Connection
from felixresp.server.net.epoll import SocketTransport

if TYPE_CHECKING:
    from felixresp.server.server import Server

_REQUESTS_MAX: Final = 128  # Requests answered for one client in each round.
_PROBE: Final = PROBE.split()
_SENTINEL_COMMANDS: Final = sentinel_commands(COMMANDS)
# The control requests of a router that may run during a script.
_HARMLESS_ORDERS: Final = (ADOPT, DISCARD, ELSEWHERE, REPORT)


def serve(server: Server, run: ScriptRun, caller: Client, *, is_busy: bool) -> None:
    """Read all clients, and answer each up to its first request that has to wait."""
    for connection in server.listener.buffer_input(caller):
        for _ in range(_REQUESTS_MAX):
            request = connection.request_out_of_turn()
            if request is None:
                break

            if request[0] == connection.router_mark:
                if request[1] not in _HARMLESS_ORDERS:
                    break
                line = routed.run_control_request(
                    server, connection, connection.requests.pop()
                )
                connection.transport.write(line)
            elif is_busy or request == _PROBE:
                _answer(server, run, connection, connection.requests.pop())
            else:
                break
    _forget_closed(server)


def _answer(
    server: Server, run: ScriptRun, connection: Connection, request: list[bytes]
) -> None:
    ctx = connection.context
    try:
        _check(run, connection, request)
    except CommandError as refusal:
        answer: object = _refuse(connection, request, refusal.text)
    else:
        answer = server.dispatch(ctx, request)

    outcome = (
        answer if isinstance(answer, Outcome) else Outcome(cast(Reply, answer), ())
    )
    if isinstance(outcome.reply, Error):
        server.statistics.count_error(outcome.reply)
        server.statistics.find(request).rejected += ctx.not_run
    ctx.not_run = False

    if any(isinstance(effect, Shutdown) for effect in outcome.effects):
        run.killed = True
    else:
        connection.transport.write(encode(outcome.reply, connection.resp))
    for effect in outcome.effects:
        effects.apply(effect, server, connection)


def _check(run: ScriptRun, connection: Connection, request: list[bytes]) -> None:
    """Raise CommandError unless the request may run during the script."""
    at_sentinel = connection.port_kind is PortKind.SENTINEL
    command = find(_SENTINEL_COMMANDS if at_sentinel else COMMANDS, request)
    if connection.unauthenticated and not command.no_auth:
        raise CommandError(NO_AUTH)

    is_allowed = Flags.ALLOW_BUSY in command.flags or request == _PROBE
    if command.name == b"shutdown":
        is_allowed = any(word.upper() in (b"NOSAVE", b"ABORT") for word in request)
    if not is_allowed:
        raise CommandError(run.busy_text)


def _refuse(connection: Connection, request: list[bytes], text: bytes) -> Error:
    """Return the error for a refused request. The refusal fails the client's
    transaction, and a refused EXEC ends it."""
    connection.context.not_run = True
    if request[0].lower() == b"exec":
        end_multi(connection.context)
        return Error(exec_abort(text).text)
    connection.queue_failed = connection.queued is not None
    return Error(text)


def _forget_closed(server: Server) -> None:
    """Forget the clients that have connected and left again during the script.

    They would otherwise use up maxclients and the descriptors.
    """
    for connection in server.connections():
        transport = connection.transport
        if (
            # The server's cached time stands still during the script, so a later
            # connection was made during the script.
            connection.created_ms > server.now_ms
            and isinstance(transport, SocketTransport)
            and transport.is_closing()
        ):
            end_multi(connection.context)
            if transport.finish_now():
                server.forget_short_lived(connection)
