"""The connection over which a test controls a server.

A process has one for each server. So the clock and the settings keep working when an
outage closes all other connections, or when the test sets a password.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from threading import RLock
from typing import Any

from felixresp.cli.temporary_server import url_of
from felixresp.client.errors import FatalError, ReplyError
from felixresp.client.url import BadUrl, ServerUrl
from felixresp.tools.queries.connection import Client, Request, checked

_Address = tuple[int, str, int, str]  # Our PID, then the host, port and socket's path.

_open: dict[_Address, Control] = {}
_opening = RLock()


class ServerError(Exception):
    """The server did not start, does not answer, or refuses a request.

    The message says why.
    """


class Control:
    """The control connection to one server. Its methods raise ServerError."""

    def __init__(self, url: str) -> None:
        self.holders = self.outages = 0
        self._lock = RLock()
        with _as_server_error():
            self._client = Client(url)

    def send(self, *commands: Request) -> Any:
        """Return the last reply, or raise the first error."""
        with self._lock, _as_server_error():
            # If the server has closed the connection, this PING fails, and the next
            # request reconnects.
            with suppress(FatalError):
                self._client.ask_all([("PING",)])
            return checked(self._client.ask_all(commands))[-1]

    def require_test_server(self) -> None:
        """Raise unless the server is for tests. Only that one accepts DEBUG ADVANCE."""
        self.send(("DEBUG", "ADVANCE", 0))

    def advance(self, seconds: float | timedelta) -> None:
        if isinstance(seconds, timedelta):
            seconds = seconds.total_seconds()
        if seconds < 0:
            msg = f"the clock cannot go back: {seconds} s is negative"
            raise ValueError(msg)
        self.send(("DEBUG", "ADVANCE", round(seconds * 1000)))

    def reset(self) -> None:
        # Use a transaction, or a worker that still runs could create its stream again
        # after the flush. The clock is reset only if the server is empty.
        self.send(("MULTI",), ("FLUSHALL",), ("DEBUG", "ADVANCE", "RESET"), ("EXEC",))

    def reconnect(self, password: str) -> None:
        """Connect to the restarted server, where the test may have set a password."""
        address = self._client.name.partition("://")[2]
        with self._lock, _as_server_error():
            self._client.close()
            self._client = Client(url_of(address, password))

    def close(self) -> None:
        self._client.close()


@contextmanager
def control_of(url: str) -> Iterator[Control]:
    """Hold the connection to a server. It is open while it has a holder."""
    address = _address(url)
    with _opening:
        control = _open[address] = _open.get(address) or Control(url)
        control.holders += 1
    try:
        yield control
    finally:
        with _opening:
            control.holders -= 1
            if not control.holders:
                _open.pop(address).close()


def _address(url: str) -> _Address:
    """Return the key of a server's control connection.

    It is the same for all databases and users, but has our PID, because a forked
    process needs its own socket.
    """
    with _as_server_error():
        parts = ServerUrl.parse(url)
    host = "127.0.0.1" if parts.host == "localhost" else parts.host
    return os.getpid(), host, parts.port, parts.path


@contextmanager
def _as_server_error() -> Iterator[None]:
    try:
        yield
    except ReplyError as error:
        msg = f"felixresp refuses: {error}"
        raise ServerError(msg) from None
    except (BadUrl, FatalError) as error:
        raise ServerError(str(error)) from None
