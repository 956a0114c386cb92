"""``felixresp ping``: a readiness probe for health checks.

No password is needed, because a NOAUTH reply also proves that the server is ready. The
module imports little, because it may run every few seconds.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Mapping, Sequence

from felixresp.cli.failures import Parser
from felixresp.cli.server_argument import add_server_argument, server_url
from felixresp.client.connection import connect
from felixresp.client.url import BadUrl, ServerUrl
from felixresp.protocol.probe import PROBE

_READY_PREFIXES = (b"$", b"+", b"-NOAUTH", b"-NOPERM")
_TIMEOUT_MAX_S = 86_400
_REPLY_BYTES = 1024
_DESCRIPTION = (
    "Check whether a server is ready for clients. Exits with status 0 if it is;"
    " otherwise prints the reason and exits with status 1. No password is needed."
)


class NotReady(Exception):
    """The message says why the server is not ready, or what is wrong with the URL."""


def parser() -> argparse.ArgumentParser:
    result = Parser(prog="felixresp ping", description=_DESCRIPTION)
    add_server_argument(result, "the server to check")
    result.add_argument(
        "--timeout",
        type=float,
        default=3.0,
        metavar="SECONDS",
        help="how long to wait for the connection and for the reply (default: 3)",
    )
    return result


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
    args = parser().parse_args(argv)
    timeout_s = min(max(0.001, args.timeout), _TIMEOUT_MAX_S)
    try:
        url = ServerUrl.parse(server_url(args, environment))
        with connect(url, timeout_s) as connection:
            connection.sendall(PROBE)
            reply = connection.recv(_REPLY_BYTES)
    except BadUrl as error:
        raise NotReady(str(error)) from None
    except TimeoutError:
        msg = f"no reply within {args.timeout:g} s"
        raise NotReady(msg) from None
    except OSError as error:
        msg = f"cannot reach the server: {error.strerror or error}"
        raise NotReady(msg) from None
    if not reply.startswith(_READY_PREFIXES):
        line = reply.split(b"\r\n")[0].decode(errors="replace")
        msg = f"the server replied {line!r}" if line else "the server disconnected"
        raise NotReady(msg)
