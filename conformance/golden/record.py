"""``python -m conformance.golden.record PORT PROTOCOL``: print a server's replies.

It deletes all of the server's data. A line of commands.txt is one of these:

    ## TITLE             a section, which begins with FLUSHALL
    COMMAND              its reply is recorded
    ~ COMMAND            its reply has times, and is not compared
    setup COMMAND        its reply is not recorded
    pause                claims become idle
    block NAME COMMAND   a new connection sends it
    read NAME LABEL      record whether that connection has a reply, and which
"""

from __future__ import annotations

import argparse
import shlex
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from .. import servers
from ..erasing import NotEmpty, add_flush_option, erasing
from ..wire import Connection, NoReply, Reply

_COMMANDS = Path(__file__).with_name("commands.txt")
_HOST = "127.0.0.1"
_PAUSE_S = 0.02
_BLOCKED_S = 0.3  # Longer than any timeout of a command.


def record(port: int, protocol: int) -> Iterator[str]:
    """Yield the lines of a recording."""
    connect = partial(Connection, _HOST, port, protocol)
    blocked: dict[str, Connection] = {}
    with connect() as client, ExitStack() as stack:
        for line in filter(None, _COMMANDS.read_text().splitlines()):
            match shlex.split(line):
                case ["##", *_]:
                    client.call(b"FLUSHALL")
                    yield from ("", line)
                case ["setup", *words]:
                    client.call(*map(str.encode, words))
                case ["pause"]:
                    time.sleep(_PAUSE_S)
                case ["block", name, *words]:
                    blocked[name] = stack.enter_context(connect())
                    blocked[name].send(*map(str.encode, words))
                    _catch_up(port)
                case ["read", name, *label]:
                    yield f"   {' '.join(label)} < {_read(blocked[name], port)}"
                case ["~", *words]:
                    yield from (f"~{each}" for each in _call(client, words))
                case words:
                    yield from _call(client, words)


def _call(client: Connection, words: Sequence[str]) -> Iterator[str]:
    yield f"> {' '.join(words)}"
    yield f"< {_shown(client.call(*map(str.encode, words)))}"


def _read(client: Connection, port: int) -> str:
    try:
        return _shown(client.read(_BLOCKED_S))
    except NoReply:
        _catch_up(port)
    return _shown(client.read()) if client.has_reply() else "(still blocked)"


def _shown(reply: Reply) -> str:
    return repr(reply.raw)[2:-1]


def _catch_up(port: int) -> None:
    """A new connection is accepted after all earlier ones. Its first request may be
    read together with theirs, but not its second."""
    with Connection(_HOST, port) as client:
        client.call(b"PING")
        client.call(b"PING")


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description="Record an empty server's replies.")
    parser.add_argument("port", type=int)
    parser.add_argument("protocol", type=int, choices=(2, 3))
    add_flush_option(parser)
    options = parser.parse_args(argv)
    try:
        target = servers.target("server", _HOST, options.port)
        with erasing([target], flush=options.flush):
            print(*record(options.port, options.protocol), sep="\n")
    except (servers.ServerDidNotStart, NotEmpty) as error:
        print(error, file=sys.stderr)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
