"""One client: its input, its turn, its place in CLIENT LIST.

A turn is at most 128 commands or one millisecond, in which bytes count that ask for
nothing; what is left takes its next turn after the others. While a request is parked
the ones behind it wait. Bytes that cannot be taken yet are kept as they came, and
parsed when it is their turn. Who has not signed in may leave little of both.
"""

from __future__ import annotations

import socket
from collections import deque
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from felixresp.commands.context import Client, Context, Unfinished
from felixresp.commands.ports import is_local, port_kind_at
from felixresp.config import MiB
from felixresp.engine.due import NEVER
from felixresp.engine.groups.handouts import HandOut
from felixresp.engine.streams.nodes import Slice
from felixresp.log import log_exception, log_line
from felixresp.protocol.encoder import WHOLE_BYTES, encode_parts, encode_short
from felixresp.protocol.parser import Parser, ProtocolError
from felixresp.protocol.reply import Error, Replies, Reply
from felixresp.server.net.client_info import ends_of
from felixresp.server.net.output import Output, Transport
from felixresp.server.net.slow_clients import FREE_BYTES

if TYPE_CHECKING:
    from felixresp.server.blocking import Waiter
    from felixresp.server.server import Server


NO_ROOM: Final = b"-ERR max number of clients reached\r\n"
PROTECTED: Final = (
    b"-DENIED protected-mode is on, and as the default user has no password, only"
    b" clients on the server's own machine are served. Set a password with"
    b" --requirepass, or there with CONFIG SET requirepass; or start the server with"
    b" --protected-mode no\r\n"
)
_TURN_COMMANDS_MAX: Final = 128
_TURN_MS_MAX: Final = 1
_CLOCK_COMMANDS: Final = 16  # The clock is read again after this many.
_PARSED_BYTES: Final = 16 * 1024  # Small requests are made of so much at once.
_BACKLOG_BYTES_MAX: Final = MiB  # Beyond this, only a parked client's input is read on.
_STRANGER_BACKLOG_BYTES_MAX: Final = 16 * 1024


class Connection(Client):
    """The transport's protocol, and the Client that handlers see."""

    output: Output
    transport: Transport

    def __init__(self, server: Server) -> None:
        user = server.users.initial_user()
        super().__init__(server.next_client_id(), user, server.clock.now_ms())
        self._server = server
        self.parser = Parser(server.settings)
        # The next one is the last: compiled, a list gives that away soonest.
        self.requests: list[list[bytes]] = []
        self.backlog: deque[bytes] = deque()  # These bytes are not parsed yet.
        self.backlog_bytes = 0
        self.received_bytes = 0  # They are all that ever came.
        self.fed_bytes = 0  # The newest requests were made of so many.
        self.requests_begun = 0  # So many were parsed; some may still wait.
        self._reading = True
        self._idle = False  # The next bytes may be taken at once.
        self._ended = False  # The peer will send no more.
        self.closing = False
        self.scheduled = False  # It stands in the server's ready queue.
        self.monitoring = False
        self.waiter: Waiter | None = None  # It is set while a request is parked.
        self.last_waiter: Waiter | None = None
        self.ends_ms = NEVER  # Then it is looked whether its wait is over.
        self.soft_limit_since_ms = (
            0  # Since then more waits for it than the soft limit allows.
        )
        self.last_calls = server.statistics.find((b"",))
        keyspace = server.partition.keyspace
        self.context = Context(keyspace, server.settings, server, self, server.space)

    # --- the transport's calls

    def connection_made(self, made: object) -> None:
        transport = made if isinstance(made, Transport) else Transport(made)
        self.transport = transport
        server = self._server
        partition = server.partition
        self.output = Output(
            transport, partition.committer, partition.read_slice, self._output_left
        )
        self.address, self.local_address = ends_of(transport.get_extra_info)
        port = int(self.local_address.rpartition(b":")[2])
        self.port_kind = port_kind_at(server.settings, port)
        self.choose_path()
        sock = transport.get_extra_info("socket")
        if port and server.settings.tcp_keepalive:  # A Unix socket has no port.
            _keep_alive(sock, server.settings.tcp_keepalive)
        if not server.accept(self, sock.fileno()):
            self.output.put(NO_ROOM)
            self.end()
        else:
            self.enforce_protected_mode()
            self._rest()

    def enforce_protected_mode(self) -> None:
        """With protected-mode nobody comes from another machine without a password."""
        server = self._server
        if (
            server.settings.protected_mode == "yes"
            and server.users.default.open
            and not is_local(self.address)
        ):
            self.output.put(PROTECTED)
            self.end()

    def data_received(self, data: bytes, began_ns: int = 0) -> None:
        """``began_ns`` is the time now, where the clock was read just before."""
        size_bytes = len(data)
        self.received_bytes += size_bytes
        if self._idle and size_bytes <= _PARSED_BYTES:
            # Nothing stands before it: this is by far the most common.
            requests = self.parser.feed(data)
            self.fed_bytes = size_bytes
            if len(requests) == 1 and self.parser.error is None:
                self.requests_begun += 1
                self._take_one(requests[0], began_ns)
            else:
                self._put_requests(requests)
                self._server.give_turn(self)
            return
        if self.closing:
            return
        self.backlog.append(data)
        self.backlog_bytes += size_bytes
        if self.waiter is None and not self.scheduled and not self.output.full:
            self._server.give_turn(self)
        else:
            self._bound_input()

    def eof_received(self) -> bool:
        """A wait ends at once: entries go to nobody who is gone, and a write that was
        held back, or has more turns before it, is not made. Otherwise what was asked
        before is answered."""
        self._ended = True
        unfinished = self.context.unfinished is not None
        if self.blocked or unfinished or self.output.holds_claims:
            self._server.forget(self)
            return False
        if not self.busy:
            self.end()
        return True

    def connection_lost(self, _exc: Exception | None) -> None:
        """None of its parts holds it afterwards, so it is freed without a search."""
        self._server.forget(self)
        self.context.client = Client(self.id, self.user, self.created_ms)
        self.output.on_room = _do_nothing
        if self.last_waiter is not None:
            self.last_waiter.clear()
            self.last_waiter = None

    def pause_writing(self) -> None:
        self.output.pause()
        if not self.output.draining:
            self._check_output_limits()

    def resume_writing(self) -> None:
        self.output.resume()
        if self.soft_limit_since_ms:  # This sees whether it still is.
            self._server.output_limits.is_over(self, self.output.size_bytes())
        if self.output.full:
            self._output_left()

    # --- turns

    @property
    def busy(self) -> bool:
        """There is input to go on with."""
        parser = self.parser
        return not self.closing and bool(
            self.requests or self.backlog_bytes or parser.more or parser.error
        )

    def has_served(self, received_bytes: int) -> bool:
        """Whether all that it sent up to there was run, or has to wait for something
        else than a turn."""
        if self.closing or self.blocked or self.output.full or self._ended:
            return True
        served_bytes = self.received_bytes
        if self.busy:
            served_bytes -= self.backlog_bytes + self.fed_bytes
        return served_bytes >= received_bytes

    @property
    def unauthenticated(self) -> bool:
        """It has to sign in first."""
        return self._server.users.effective_user(self) is None

    def take_turn(self) -> None:
        """Run what the turn allows; the rest stands in line again."""
        if self.waiter is not None:
            return  # It parked while in line: its answer gives it a turn.
        self._idle = self._server.turn.alone = False
        try:
            self._run()
        except Exception:  # A bug here must not take the other clients' turns.
            log_exception()
            self.kill()
            return
        self._bound_input()
        if self._ended and not (self.blocked or self.output.full or self.busy):
            self.end()
        self._rest()

    def _take_one(self, request: list[bytes], began_ns: int) -> None:
        """A turn of one command, with nothing before or behind it."""
        server, output = self._server, self.output
        if not server.turn.running:
            server.read_clock(self.context)
        elif self.context.now_ms != server.now_ms:
            server.give_time(self.context)
        self.active_ms = server.now_ms
        try:
            ended_ns = server.execute(self, request, began_ns)
            if output.queued_bytes <= FREE_BYTES:  # Otherwise it may be sent first.
                server.turn.ended_ns = ended_ns
            if output.may_leave:
                self._send_soon()
        except Exception:  # This is as in take_turn().
            log_exception()
            self.kill()
            return
        if output.queued_bytes > FREE_BYTES:
            self._check_output_limits()
            if output.queued_bytes > server.settings.client_output_buffer_bytes:
                output.full = True
                self._bound_input()
        if output.full or self.waiter is not None or self.closing:
            self._idle = False

    def _send_soon(self) -> None:
        """Commands run faster where no send comes between them. What is large goes at
        once, for the limits count what the client did not take."""
        turn, output = self._server.turn, self.output
        if turn.alone or not turn.running or output.queued_bytes > FREE_BYTES:
            output.flush()
        else:
            turn.unsent.append(output)

    def _rest(self) -> None:
        """Nothing is left to do: the next bytes may be taken at once."""
        self._idle = not (
            self.requests
            or self.backlog_bytes
            or self.closing
            or self.scheduled
            or self.output.full
            or self.waiter is not None
            or self.user is self._server.users.guest
            or self.parser.error
            or self._server.pause
        )
        if self._idle:  # It may have signed in since it was parsed for last.
            self.parser.trusted = True

    def _run(self) -> None:
        server, output = self._server, self.output
        requests = self.requests
        left, began_ns = _TURN_COMMANDS_MAX, 0
        started_ms = server.read_clock(self.context)
        self.active_ms = started_ms
        self.blocked = False
        output_bytes_max = self._output_bytes_max
        while not self.closing and (requests or self.busy):
            if not requests or left % _CLOCK_COMMANDS == 0:
                server.read_clock(self.context)
                began_ns = 0  # What expires or is parsed now is no command's time.
            elif self.context.now_ms != server.now_ms:  # The clock was read since.
                server.give_time(self.context)
            if not left or self.context.now_ms - started_ms > _TURN_MS_MAX:
                server.ready(self)
                break
            if not requests:
                self._parse()
                output_bytes_max = self._output_bytes_max
                continue
            if server.pause and server.pause.holds(self, requests[-1]):
                self.blocked = True
                self.last_calls = server.statistics.find(requests[-1])
                break
            left -= 1
            began_ns = server.execute(self, requests.pop(), began_ns)
            if self.waiter is not None or self.scheduled:
                break
            if output.size_bytes() > output_bytes_max:
                output.full = True
                break
        output.flush()
        if output.size_bytes() > FREE_BYTES:
            self._check_output_limits()

    @property
    def _output_bytes_max(self) -> int:
        """While more than this waits to leave, no request is taken."""
        if self.unauthenticated:
            return FREE_BYTES
        return self._server.settings.client_output_buffer_bytes

    def go_on_later(self, request: list[bytes], unfinished: Unfinished) -> None:
        """The request has its next turn after the others; what is behind it waits."""
        self.context.unfinished = unfinished
        self.requests.append(request)
        self.defer_input()
        self._server.ready(self)

    def park(self, waiter: Waiter) -> None:
        self.waiter = self.last_waiter = waiter
        self.blocked = True

    def resume(self) -> None:
        """The parked request was answered: send it, and go on behind it."""
        self.waiter = None
        self.blocked = False
        self._send_soon()
        if self.busy:
            self._server.ready(self)
        self._rest()

    def _output_left(self) -> None:
        """Output was sent: input that stood still because of it goes on."""
        if self.output.size_bytes() <= self._output_bytes_max:
            self.output.full = False
            if self.waiter is None:
                self._server.ready(self)
            else:
                self._bound_input()

    def _parse(self) -> None:
        """Make requests of the next bytes that came, if they complete any."""
        parser = self.parser
        if parser.error:
            self._refuse(parser.error)
            return
        parser.trusted = not self.unauthenticated
        data = b""
        if not parser.more:
            data = self._next_bytes()
            self.fed_bytes = len(data)
        self._put_requests(parser.feed(data))

    def _put_requests(self, requests: list[list[bytes]]) -> None:
        """None is left of those before."""
        self.requests_begun += len(requests)
        requests.reverse()
        self.requests.extend(requests)

    def _next_bytes(self) -> bytes:
        """A large argument is taken as it came, small requests some at a time."""
        data = self.backlog.popleft()
        size_bytes = max(_PARSED_BYTES, self.parser.missing_bytes)
        if len(data) > size_bytes:
            self.backlog.appendleft(data[size_bytes:])
            data = data[:size_bytes]
        self.backlog_bytes -= len(data)
        return data

    def _refuse(self, error: ProtocolError) -> None:
        if error.text:
            self.reply(Error(error.text))
        else:  # A request was longer than client-query-buffer-limit.
            self._server.traffic.closed_for_input += 1
        self.end()

    def _bound_input(self) -> None:
        """Stop reading while there is enough to do; a parked client's end must
        be seen, so its input is bounded by its limit instead."""
        settings = self._server.settings
        if self.backlog_bytes > settings.client_query_buffer_limit:
            log_line(
                f"client {self.id} at {self.address.decode()} is closed:"
                f" {self.backlog_bytes} bytes of its requests wait, too many for"
                f" client-query-buffer-limit"
            )
            self._server.traffic.closed_for_input += 1
            self.kill()
            return
        backlog_bytes_max = _BACKLOG_BYTES_MAX
        if self.unauthenticated:
            backlog_bytes_max = _STRANGER_BACKLOG_BYTES_MAX
        reading = self.backlog_bytes <= backlog_bytes_max or self.waiter is not None
        if self.output.full:
            reading = False
        if reading != self._reading and not self.transport.is_closing():
            self._reading = reading
            if reading:
                self.transport.resume_reading()
            else:
                self.transport.pause_reading()

    # --- output

    @property
    def sent_bytes(self) -> int:
        return self.transport.sent_bytes()

    def reply(self, reply: Reply, claims: Sequence[HandOut] = ()) -> None:
        """Queue a reply, encoded now, under the newest change's number."""
        if self.replies_to_skip:
            self.replies_to_skip -= self.replies_to_skip > 0
            if type(reply) is not Replies:  # What SUBSCRIBE says is sent all the same.
                self._forgo(reply)
                return
        if type(reply) is int or (type(reply) is bytes and len(reply) < WHOLE_BYTES):
            self.output.put(encode_short(reply))
            return
        parts: list[object] = []
        encode_parts(reply, self.resp, parts)
        if len(parts) == 1 and not claims and type(parts[0]) is bytes:
            self.output.put(parts[0])
        elif parts:
            self.output.put_parts(parts, claims)

    def _forgo(self, reply: Reply) -> None:
        """CLIENT REPLY: what it would have needed may leave memory."""
        parts: list[object] = []
        encode_parts(reply, self.resp, parts)
        for part in parts:
            if isinstance(part, Slice):
                part.release()

    def push(self, message: bytes) -> bool:
        """Queue a message. False: the client reads too slowly, and is closed."""
        if self.closing:
            return True
        output, output_limits = self.output, self._server.output_limits
        size_bytes = output.size_bytes() + len(message)
        if size_bytes == len(message):
            self.soft_limit_since_ms = 0
        if size_bytes > FREE_BYTES and output_limits.is_over(self, size_bytes):
            output.flush()
            size_bytes = output.size_bytes() + len(message)
            if output_limits.is_over(self, size_bytes):
                output_limits.close(self, size_bytes)
                return False
        output.put(message)
        return True

    def _check_output_limits(self) -> None:
        """Much waits to be read. Whose replies wait may be closed for them; who listens
        is closed for a message, and waits with requests until there is room."""
        if self.closing or self.subscriptions is not None:
            return
        output_limits, size_bytes = self._server.output_limits, self.output.size_bytes()
        if output_limits.is_over(self, size_bytes):
            output_limits.close(self, size_bytes)

    def check_monitor_limit(self) -> None:
        """It has got lines of MONITOR, whose reader cannot be made to wait."""
        size_bytes = self.output.size_bytes()
        if size_bytes > self._server.settings.client_output_buffer_bytes:
            self._server.output_limits.tell(
                self, size_bytes, "client-output-buffer-bytes"
            )
            self.kill()

    def cut_off(self) -> None:
        """Close now. The server forgets it later, when the others were served."""
        self.closing, self._idle = True, False
        self.transport.abort()

    def end(self) -> None:
        """Close after what is queued has left; nothing more is read."""
        self.closing, self._idle = True, False
        self.requests.clear()
        self.backlog.clear()
        self.output.close()

    def defer_input(self) -> None:
        """The next bytes may have to wait, or to sign in again: they are not taken at
        once."""
        self._idle = False

    def kill(self) -> None:
        """Close now; what is queued is dropped."""
        self._server.forget(self)
        self.transport.abort()

    def drop(self) -> list[HandOut]:
        """The connection is gone: the claims that never left with it."""
        self.closing, self._idle = True, False
        self.requests.clear()
        self.backlog.clear()
        # What these held is free at once.
        self.parser = Parser(self._server.settings)
        self.context.unfinished = None
        self.queued, self.queued_bytes = None, 0
        return self.output.drop()


def _do_nothing() -> None:
    pass


def _keep_alive(sock: socket.socket, seconds: int) -> None:
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in (
        ("TCP_KEEPIDLE", seconds),
        ("TCP_KEEPINTVL", max(1, seconds // 3)),
        ("TCP_KEEPCNT", 3),
    ):
        if hasattr(socket, name):
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
