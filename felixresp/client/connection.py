"""A connection to a server, for every tool of the command line.

It needs no library: the tools run where nothing was installed for them, and start in a
fifth of the time that redis-py takes to load. Replies stay as they come, because
redis-py's forms lose fields that repeat in an entry.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from getpass import getpass
from typing import Any

from felixresp.client.errors import FatalError, ReplyError
from felixresp.client.url import BadUrl, ServerUrl

Word = bytes | str | int
Request = Sequence[Word]

_CONNECT_S = 10
_ANSWER_S = 120
# No server sends longer lines, longer or more parts, or parts nested deeper.
_LINE_BYTES = 64 * 1024
_BULK_BYTES = 2**32
_PARTS = 2**31
_DEPTH = 32
_CLOSED = "it closed the connection"
_OTHER = "it speaks another protocol"
_NO_PASSWORD = "NOAUTH", "WRONGPASS"


class Client:
    """Raises Stopped when the server cannot be reached. The next request connects
    again."""

    def __init__(self, url: str, variable: str = "") -> None:
        """``variable`` names the environment variable that may hold the password."""
        try:
            self.url = ServerUrl.parse(url)
        except BadUrl as error:
            raise FatalError(str(error)) from None
        self.name = self.url.name
        self._variable = variable
        self._password = self.url.password or os.environ.get(variable) or None
        self._connection: socket.socket | None = None
        self.ask_all([])

    def ask(self, *words: Word) -> Any:
        """The reply. Raises Refused."""
        return checked(self.ask_all([words]))[0]

    def ask_all(self, requests: Iterable[Request]) -> list[Any]:
        """The replies, each of which may be a Refused."""
        each = [packed(words) for words in requests]
        self.send(b"".join(each))
        return self.receive(len(each))

    def send(self, data: bytes) -> None:
        with self._answering():
            while self._connection is None:
                self._sign_in()
            try:
                self._connection.sendall(data)
            except ConnectionError:
                self._raise_last_error()
                raise

    def receive(self, count: int) -> list[Any]:
        with self._answering():
            return [self._read() for _ in range(count)]

    def close(self) -> None:
        if self._connection is not None:
            self._replies.close()
            self._connection.close()
            self._connection = None

    @contextmanager
    def _answering(self) -> Iterator[None]:
        try:
            yield
        except BadUrl as error:
            msg = f"{self.name}: {error}"
            raise FatalError(msg) from None
        except OSError as error:
            self.close()
            msg = f"{self.name} does not answer: {error.strerror or error}"
            raise FatalError(msg) from None

    def _raise_last_error(self) -> None:
        """A server says why it hangs up, for instance on a value that is too large."""
        reply = None
        with suppress(OSError):
            while True:
                reply = self._read()
        if isinstance(reply, ReplyError):
            self.close()
            msg = f"{self.name} closed the connection: {reply}"
            if "bulk length" in msg:
                msg += "; raise its proto-max-bulk-len"
            raise FatalError(msg)

    def _sign_in(self) -> None:
        """A password that is missing is asked for where somebody can type it."""
        self._connection = connect(self.url, _CONNECT_S)
        self._replies = self._connection.makefile("rb")
        if self.url.scheme != "unix":
            self._connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._connection.settimeout(_ANSWER_S)
        requests: list[Request] = [("PING",)]  # Not everybody may, but it is heard.
        if self.url.database:
            requests.insert(0, ("SELECT", self.url.database))
        if self._password is not None:
            user = [self.url.user] if self.url.user else []
            requests.insert(0, ("AUTH", *map(os.fsencode, (*user, self._password))))
        *must_do, heard = self.ask_all(requests)
        if str(heard).startswith(("NOAUTH", "DENIED")):
            must_do.append(heard)
        refused = next((one for one in must_do if isinstance(one, ReplyError)), None)
        if refused is None:
            return
        self.close()
        # A server that does not know AUTH quotes its arguments.
        msg = f"{self.name}: {str(refused).partition(', with args')[0]}"
        if not str(refused).startswith(_NO_PASSWORD):
            raise FatalError(msg)
        if self._password is None and sys.stdin.isatty():
            with suppress(EOFError):
                self._password = getpass(f"password for {self.name}: ")
                return
        msg = f"{msg.rstrip('.')}: put the password into {self._variable}"
        raise FatalError(msg)

    def _read(self, depth: int = 0) -> Any:
        """One reply of RESP2. Raises OSError for what is none."""
        line = self._replies.readline(_LINE_BYTES)
        kind, rest = line[:1], line[1:-2]
        if not line.endswith(b"\r\n"):
            raise OSError(_OTHER if line else _CLOSED)
        if kind == b"$":
            size = _number(rest, -1, _BULK_BYTES)
            return None if size < 0 else self._read_bulk(size)
        if kind == b":":
            return _number(rest, -(2**63), 2**63 - 1)
        if kind == b"*" and depth < _DEPTH:
            count = _number(rest, -1, _PARTS)
            return None if count < 0 else [self._read(depth + 1) for _ in range(count)]
        if kind == b"-":
            return ReplyError(rest.decode("utf-8", "replace").removeprefix("ERR "))
        if kind == b"+":
            return rest
        raise OSError(_OTHER)

    def _read_bulk(self, size: int) -> bytes:
        data = self._replies.read(size + 2)
        if len(data) < size + 2:
            raise OSError(_CLOSED)
        return data[:-2]


def checked(replies: list[Any]) -> list[Any]:
    """Raises the first of them that is a Refused."""
    for reply in replies:
        if isinstance(reply, ReplyError):
            raise reply
    return replies


def packed(words: Request) -> bytes:
    """As the protocol has it."""
    parts = [b"*%d\r\n" % len(words)]
    for word in words:
        data = word if isinstance(word, bytes) else str(word).encode()
        parts.append(b"$%d\r\n%b\r\n" % (len(data), data))
    return b"".join(parts)


def _number(digits: bytes, least: int, most: int) -> int:
    """Raises OSError for what is none, or out of bounds."""
    try:
        number = int(digits)
    except ValueError:
        raise OSError(_OTHER) from None
    if not least <= number <= most:
        raise OSError(_OTHER)
    return number


def connect(url: ServerUrl, timeout_s: float) -> socket.socket:
    """Raises OSError, and BadUrl for a TLS option that cannot be used."""
    if url.scheme == "unix":
        return _connect_locally(url.path, timeout_s)
    context = url.tls_context() if url.scheme == "rediss" else None
    connection = socket.create_connection((url.host, url.port), timeout_s)
    if context is None:
        return connection
    return context.wrap_socket(connection, server_hostname=url.host)


def _connect_locally(path: str, timeout_s: float) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    try:
        connection.settimeout(timeout_s)
        connection.connect(path)
    except OSError:
        connection.close()
        raise
    return connection
