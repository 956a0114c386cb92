"""How a command about queues is called, which server it asks, and how it ends."""

from __future__ import annotations

import os
import signal
from argparse import ArgumentParser, Namespace, RawDescriptionHelpFormatter
from collections.abc import Callable
from contextlib import closing
from textwrap import fill
from typing import Any

from felixresp.cli.failures import fail
from felixresp.client.connection import Client
from felixresp.client.errors import FatalError, ReplyError
from felixresp.client.url import own_url
from felixresp.display.escaping import shown

Subparsers = Any  # What add_subparsers returns has no public name.
_URL, _PASSWORD = "FELIXRESP_URL", "FELIXRESP_PASSWORD"
_OWN_PASSWORD = "FELIX_REQUIREPASS"  # In a container, the server's variables are here.
_SERVER = f"""
The server is the one in --url or {_URL}, or else the local one. Its
password can be given in {_PASSWORD}; otherwise you are prompted."""
_UNKNOWN = "unknown command", "unknown subcommand", "syntax error"


def describe(parser: ArgumentParser, description: str, more: str) -> ArgumentParser:
    """Its manual, and the flags that each command has. ``more`` has the examples."""
    parser.description = fill(description, 79)
    parser.epilog = f"{more.strip()}\n{_SERVER}"
    parser.formatter_class = RawDescriptionHelpFormatter
    parser.allow_abbrev = False
    parser.add_argument(
        "--url",
        help="server URL: redis://USER@HOST:PORT/DATABASE, rediss://... or unix://PATH",
    )
    parser.add_argument(
        "--json", action="store_true", help="print JSON instead of text"
    )
    return parser


def _connect(given: Namespace) -> Client:
    if url := given.url or os.environ.get(_URL):
        return Client(url, _PASSWORD)
    is_own = _OWN_PASSWORD in os.environ and _PASSWORD not in os.environ
    return Client(own_url(os.environ), _OWN_PASSWORD if is_own else _PASSWORD)


def perform(act: Callable[[Client, Namespace], int], given: Namespace) -> int:
    """The exit status: that of ``act``, or 1 with the reason."""
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    try:
        with closing(_connect(given)) as server:
            return act(server, given)
    except FatalError as error:
        reason = str(error)
    except ReplyError as error:
        reason = shown(str(error).encode())
        if any(words in reason.lower() for words in _UNKNOWN):
            told = reason.partition(", with args")[0]
            reason = f"the server is not felixresp, or is too old: {told}"
    return fail(reason)
