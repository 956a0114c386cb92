"""``felixresp ping``: whether a server takes clients, for programs that watch it.

It needs no password: who is asked for one has reached a server that answers. It loads
little, because it may run every few seconds.
"""

from __future__ import annotations

import argparse
import socket
from collections.abc import Mapping, Sequence
from typing import Final

from felixresp.failures import Parser
from felixresp.server_url import FORMS, BadUrl, ServerUrl, own_url

# Any server echoes it. One that stands by passes on what else it is asked, so it knows
# from these bytes that this is about itself.
QUESTION: Final = b"PING felixresp-is-ready\r\n"
STANDING_BY: Final = b"-LOADING this server stands by for another one\r\n"
_ALIVE = (b"$", b"+", b"-NOAUTH", b"-NOPERM")
_TIMEOUT_MAX_S = 86_400
_ANSWER_BYTES = 1024
_DESCRIPTION = (
    "Ends with 0 if the server takes clients, and with 1 if not, and says why."
)


class NotReady(Exception):
    """The text says why, or what is wrong with the URL."""


def parser() -> argparse.ArgumentParser:
    made = Parser(prog="felixresp ping", description=_DESCRIPTION)
    made.add_argument("url", nargs="?", help=f"{FORMS}; without it, this machine's")
    made.add_argument("--timeout", type=float, default=3.0, metavar="SECONDS")
    return made


def run(words: Sequence[str], environment: Mapping[str, str]) -> None:
    """Raises NotReady."""
    given = parser().parse_args(words)
    timeout_s = min(max(0.001, given.timeout), _TIMEOUT_MAX_S)
    try:
        url = ServerUrl.parse(given.url or own_url(environment))
        with connect(url, timeout_s) as connection:
            connection.sendall(QUESTION)
            answer = connection.recv(_ANSWER_BYTES)
    except BadUrl as error:
        raise NotReady(str(error)) from None
    except TimeoutError:
        msg = f"no answer within {given.timeout:g} s"
        raise NotReady(msg) from None
    except OSError as error:
        msg = f"cannot reach it: {error.strerror or error}"
        raise NotReady(msg) from None
    if not answer.startswith(_ALIVE):
        line = answer.split(b"\r\n")[0].decode(errors="replace")
        msg = f"it answers {line!r}" if line else "it closes the connection"
        raise NotReady(msg)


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
