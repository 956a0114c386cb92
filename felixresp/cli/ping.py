"""``felixresp ping``: whether a server takes clients, for programs that watch it.

It needs no password: who is asked for one has reached a server that answers. It loads
little, because it may run every few seconds.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Mapping, Sequence

from felixresp.cli.failures import Parser
from felixresp.client.connection import connect
from felixresp.client.url import FORMS, BadUrl, ServerUrl, own_url
from felixresp.protocol.probe import PROBE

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


def run(argv: Sequence[str]) -> int:
    try:
        check_ready(argv, os.environ)
    except NotReady as reason:
        print(f"not ready: {reason}", file=sys.stderr)
        return 1
    print("ready")
    return 0


def check_ready(argv: Sequence[str], environment: Mapping[str, str]) -> None:
    """Probe the server that the arguments name. Raises NotReady."""
    given = parser().parse_args(argv)
    timeout_s = min(max(0.001, given.timeout), _TIMEOUT_MAX_S)
    try:
        url = ServerUrl.parse(given.url or own_url(environment))
        with connect(url, timeout_s) as connection:
            connection.sendall(PROBE)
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
