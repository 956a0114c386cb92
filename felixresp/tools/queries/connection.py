"""A small blocking RESP2 client for the command-line tools.

It has no dependencies, so the tools run without extras and start in a fifth of the time
that importing redis-py takes. Replies are returned raw, because redis-py's dicts lose
fields that repeat within an entry.
"""

from __future__ import annotations

import os
import socket
import ssl
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from copy import copy
from dataclasses import replace
from functools import cache
from getpass import getpass
from typing import Any

from felixresp.client.errors import FatalError, ReplyError
from felixresp.client.round_trips import RoundTrips, run_trips
from felixresp.client.shards import FAIL_FAST, ShardDown, is_shard_down
from felixresp.client.url import BadUrl, ServerUrl
from felixresp.redaction import (
    ends_in_newline,
    newline_warning,
    url_password_ends_in_newline,
)
from felixresp.tools.queries.text_replies import as_bytes, as_text

Arg = bytes | str | int
Request = Sequence[Arg]

_CONNECT_TIMEOUT_S = 10
_REPLY_TIMEOUT_S = 120
# Limits on replies; no Redis-protocol server exceeds them.
_LINE_MAX_BYTES = 64 * 1024
_BULK_MAX_BYTES = 2**32
_ARRAY_MAX = 2**31
_DEPTH_MAX = 32
_CLOSED = "it closed the connection"
_NOT_RESP = "it speaks another protocol"
_AUTH_ERRORS = "NOAUTH", "WRONGPASS"


@cache  # Warn only once, however many connections a tool opens.
def _warn_of_newline(source: str) -> None:
    print(f"felixresp: {newline_warning(source)}", file=sys.stderr)


class Client:
    """A connection to one server. Methods raise FatalError if the server is
    unreachable; the next request reconnects."""

    _ping: Request = "PING", FAIL_FAST

    def __init__(self, url: str, variable: str = "", password: str = "") -> None:
        """Connect to the server.

        ``variable`` names the environment variable that may hold the password. Only
        a tool that has one prompts for a password. If the variable names a file,
        ``password`` is that file's content.
        """
        try:
            self.url = ServerUrl.parse(url)
        except BadUrl as error:
            raise FatalError(str(error)) from None

        self.name = self.url.name
        self._variable = variable
        given = self.url.password or password or os.environ.get(variable)
        self._password = given or None
        if url_password_ends_in_newline(url):
            _warn_of_newline("the URL")
        elif ends_in_newline(self._password or ""):
            _warn_of_newline(variable)

        self._connection: socket.socket | None = None
        self._has_answered = False
        self.ask_all([])

    @property
    def signed_in_url(self) -> ServerUrl:
        """Return the URL with the password in use, wherever that has come from."""
        return replace(self.url, password=self._password or "")

    def ask(self, *args: Arg) -> Any:
        """Send one command and return its reply. Raises ReplyError."""
        return checked(self.ask_all([args]))[0]

    def ask_all(self, requests: Iterable[Request]) -> list[Any]:
        """Pipeline the commands. An error reply is returned as a ReplyError."""
        encoded = [packed(args) for args in requests]
        self.send(b"".join(encoded))
        return self.receive(len(encoded))

    def run[T](self, trips: RoundTrips[T]) -> T:
        return run_trips(trips, lambda sent: as_text(self.ask_all(as_bytes(sent))))

    def send(self, data: bytes) -> None:
        with self._translating_errors():
            while self._connection is None:
                self._connect()
            try:
                self._connection.sendall(data)
            except ConnectionError:
                self._raise_last_error()
                raise

    def receive(self, count: int) -> list[Any]:
        with self._translating_errors():
            return [self._read_reply() for _ in range(count)]

    def at_port(self, port: int, host: str) -> Client:
        """Connect to a port of ``host``, or of this server's, as the same user."""
        other = copy(self)
        scheme = "redis" if self.url.scheme == "unix" else self.url.scheme
        host = host or ("localhost" if self.url.scheme == "unix" else self.url.host)
        address = f"[{host}]" if ":" in host else host
        other.name = f"{scheme}://{address}:{port}"
        other.url = replace(self.url, scheme=scheme, host=host, port=port, database=0)
        other._connection = None
        other.ask_all([])
        return other

    def close(self) -> None:
        if self._connection is not None:
            self._replies.close()
            self._connection.close()
            self._connection = None

    @contextmanager
    def _translating_errors(self) -> Iterator[None]:
        try:
            yield
        except BadUrl as error:
            msg = f"{self.name}: {error}"
            raise FatalError(msg) from None
        except OSError as error:
            self.close()
            msg = f"{self.name} does not answer: {error.strerror or error}"
            raise FatalError(msg + self._tls_advice(error)) from None

    def _tls_advice(self, error: OSError) -> str:
        if isinstance(error, ssl.SSLCertVerificationError):
            has_ca = any(option.startswith("ssl_ca") for option in self.url.options)
            return "" if has_ca else "; for your own CA, add ?ssl_ca_certs=FILE"
        is_closed = isinstance(error, ConnectionResetError) or str(error) == _CLOSED
        if is_closed and self.url.scheme == "redis" and not self._has_answered:
            return "; if the server uses TLS, write rediss://, or else see its log"
        return ""

    def _raise_last_error(self) -> None:
        """Raise the error that the server sent before it disconnected, if any, for
        example about a value that is too large."""
        reply = None
        with suppress(OSError):
            while True:
                reply = self._read_reply()
        if isinstance(reply, ReplyError):
            self.close()
            msg = f"{self.name} closed the connection: {reply}"
            if "bulk length" in msg:
                msg += "; raise its proto-max-bulk-len"
            raise FatalError(msg)

    def _connect(self) -> None:
        """Connect and authenticate. If a password is needed and stdin is a terminal,
        prompt for it and return disconnected, so that the caller tries again."""
        self._connection = connect(self.url, _CONNECT_TIMEOUT_S)
        self._replies = self._connection.makefile("rb")
        if self.url.scheme != "unix":
            self._connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._connection.settimeout(_REPLY_TIMEOUT_S)

        # PING reveals whether a password is needed. A NOPERM reply to it is harmless.
        requests: list[Request] = [self._ping]
        if self.url.database:
            requests.insert(0, ("SELECT", self.url.database))
        if self._password is not None:
            user = [self.url.user] if self.url.user else []
            requests.insert(0, ("AUTH", *map(os.fsencode, (*user, self._password))))
        *replies, pong = self.ask_all(requests)
        if str(pong).startswith(("NOAUTH", "DENIED")):
            replies.append(pong)

        error = next(
            (reply for reply in replies if isinstance(reply, ReplyError)), None
        )
        if error is None:
            return

        self.close()
        # A server that does not know AUTH echoes the password: cut that off.
        msg = f"{self.name}: {str(error).partition(', with args')[0]}"
        if not str(error).startswith(_AUTH_ERRORS):
            raise FatalError(msg)

        if self._password is None and self._variable and sys.stdin.isatty():
            with suppress(EOFError):
                self._password = getpass(f"password for {self.name}: ")
                return
        msg = f"{msg.rstrip('.')}: put the password into {self._variable or 'the URL'}"
        raise FatalError(msg)

    def _read_reply(self, depth: int = 0) -> Any:
        """Read one RESP2 reply. Raises OSError for malformed input."""
        line = self._replies.readline(_LINE_MAX_BYTES)
        if line:
            self._has_answered = True
        kind = line[:1]
        rest = line[1:-2]
        if not line.endswith(b"\r\n"):
            raise OSError(_NOT_RESP if line else _CLOSED)

        if kind == b"$":
            size = _number(rest, -1, _BULK_MAX_BYTES)
            return None if size < 0 else self._read_bulk(size)
        if kind == b":":
            return _number(rest, -(2**63), 2**63 - 1)
        if kind == b"*" and depth < _DEPTH_MAX:
            count = _number(rest, -1, _ARRAY_MAX)
            return (
                None
                if count < 0
                else [self._read_reply(depth + 1) for _ in range(count)]
            )
        if kind == b"-":
            return self._error(rest.decode("utf-8", "replace"))
        if kind == b"+":
            return rest
        raise OSError(_NOT_RESP)

    def _error(self, text: str) -> ReplyError:
        error = ReplyError(text.removeprefix("ERR "))
        if is_shard_down(error):
            self.close()  # The router has closed its end too.
            raise ShardDown(text.removeprefix("LOADING "))
        return error

    def _read_bulk(self, size: int) -> bytes:
        data = self._replies.read(size + 2)
        if len(data) < size + 2:
            raise OSError(_CLOSED)
        return data[:-2]


def checked(replies: list[Any]) -> list[Any]:
    """Return the replies, or raise the first ReplyError among them."""
    for reply in replies:
        if isinstance(reply, ReplyError):
            raise reply
    return replies


def packed(args: Request) -> bytes:
    """Encode a command as a RESP array of bulk strings."""
    parts = [b"*%d\r\n" % len(args)]
    for arg in args:
        data = arg if isinstance(arg, bytes) else str(arg).encode()
        parts.append(b"$%d\r\n%b\r\n" % (len(data), data))
    return b"".join(parts)


def _number(digits: bytes, minimum: int, maximum: int) -> int:
    """Parse an integer. Raises OSError if it is malformed or out of range."""
    try:
        number = int(digits)
    except ValueError:
        raise OSError(_NOT_RESP) from None
    if not minimum <= number <= maximum:
        raise OSError(_NOT_RESP)
    return number


def connect(url: ServerUrl, timeout_s: float) -> socket.socket:
    """Open a socket. Raises OSError, or BadUrl for an unusable TLS option."""
    if url.scheme == "unix":
        return _connect_unix(url.path, timeout_s)
    context = url.tls_context() if url.scheme == "rediss" else None
    connection = socket.create_connection((url.host, url.port), timeout_s)
    if context is None:
        return connection
    return context.wrap_socket(connection, server_hostname=url.host)


def _connect_unix(path: str, timeout_s: float) -> socket.socket:
    if not hasattr(socket, "AF_UNIX"):
        msg = "this system has no Unix sockets; use a redis:// URL"
        raise BadUrl(msg)
    connection = socket.socket(socket.AF_UNIX)
    try:
        connection.settimeout(timeout_s)
        connection.connect(path)
    except OSError:
        connection.close()
        raise
    return connection
