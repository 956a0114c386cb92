"""What ``instructions`` runs under callgrind: a server, its clients, marks between.

Every request takes the real way through sockets, engine and journal. Only what the
server does in its turns stands between two marks; clients and asyncio do not count.
A mark is a call of ``getloadavg``, which nobody else makes: callgrind writes down there
what it has counted since the last one.
"""

from __future__ import annotations

import asyncio
import gc
import os
import re
import socket
import sys
import time
from collections.abc import Sequence
from functools import partial
from itertools import count
from pathlib import Path

from felixresp.clock import SystemClock
from felixresp.config import MiB, Settings
from felixresp.server import group_commit
from felixresp.server.net.event_loop import Loop, bind
from felixresp.server.server import Server
from felixresp.storage.local import lmdb_file
from felixresp.storage.local.store import JournalStore

CLIENTS = 40
COUNT = 10
PIPELINE = 16
WARM_UP = 2  # rounds that are not counted: caches fill, dicts grow
ROUNDS = 4
_STEP_NS = 1000  # from one look at the clock to the next, however slow callgrind is
_VALUE = b"x" * 100
_ID = re.compile(rb"\r\n(\d+-\d+)\r\n")

Requests = Sequence[bytes]  # one for each client


def _steady_clock() -> SystemClock:
    """Costs what the real one does: C counts."""
    ns, wall_ns = count(time.monotonic_ns(), _STEP_NS), count(time.time_ns(), _STEP_NS)
    return SystemClock(ns.__next__, wall_ns.__next__)


class Script:
    """The clients; what they send is counted where it has a name."""

    def __init__(self, server: Server) -> None:
        sockets = server.listener._sockets
        assert sockets is not None
        self._turn = partial(sockets.run_turns, 0)
        self._clients = [
            socket.create_connection(("127.0.0.1", server.port)) for _ in range(CLIENTS)
        ]
        self._turn()
        self._counts = False

    def run(self) -> None:
        self.send([_words("XGROUP", "CREATE", "jobs", "g", "$", "MKSTREAM")])
        self.send([_words("XGROUP", "CREATE", "idle", "g", "$", "MKSTREAM")])
        for steps in (self._short, self._stream, self._blocked, self._pipelined):
            self._counts = False
            for _ in range(WARM_UP):
                steps()
            self._counts = True
            for _ in range(ROUNDS):
                steps()

    def _short(self) -> None:
        self.send([_words("PING")] * CLIENTS, "PING")
        self.send([_words("SET", "key", _VALUE)] * CLIENTS, "SET")
        self.send([_words("GET", "key")] * CLIENTS, "GET")

    def _stream(self) -> None:
        one = _words("XADD", "jobs", "*", "field", _VALUE)
        self.send([one] * CLIENTS, "XADD")
        pairs = [word for n in range(5) for word in (f"field-{n}", _VALUE[:20])]
        self.send([_words("XADD", "five", "*", *pairs)] * CLIENTS, "XADD of 5 fields")
        for _ in range(COUNT - 1):
            self.send([one] * CLIENTS)
        reads = [_read("jobs", n) for n in range(CLIENTS)]
        read = self.send(reads, f"XREADGROUP of {COUNT}")
        acks = [_words("XACK", "jobs", "g", *_ID.findall(reply)) for reply in read]
        self.send(acks, f"XACK of {COUNT}")

    def _blocked(self) -> None:
        half = CLIENTS // 2
        silent, add = [b""] * half, _words("XADD", "idle", "*", "field", _VALUE)
        reads = [_read("idle", n) for n in range(half)]
        self.send(reads, "XREADGROUP that blocks", answered=False)
        replies = self.send([*silent, *[add] * half], "XADD that wakes a reader")
        acks = [_words("XACK", "idle", "g", *_ID.findall(r)) for r in replies[:half]]
        self.send(acks, "XACK of 1")

    def _pipelined(self) -> None:
        add = _words("XADD", "piped", "*", "field", _VALUE)
        self.send([add * PIPELINE] * CLIENTS, "XADD, pipelined", PIPELINE)

    def send(
        self,
        requests: Requests,
        name: str = "",
        each: int = 1,
        *,
        answered: bool = True,
    ) -> Sequence[bytes]:
        """One request, or ``each`` in a row, of every client; a turn; the replies."""
        for client, request in zip(self._clients, requests, strict=False):
            if request:
                client.sendall(request)
        if name and self._counts:
            print(each * sum(map(bool, requests)), name, flush=True)
            os.getloadavg()
            self._turn()
            os.getloadavg()
        else:
            self._turn()
            self._turn()  # what was too long for the room that a new client has
        if not answered:
            return ()
        return [client.recv(MiB) for client in self._clients[: len(requests)]]


def _words(*words: str | bytes) -> bytes:
    parts = [word.encode() if isinstance(word, str) else word for word in words]
    return b"*%d\r\n" % len(parts) + b"".join(map(_bulk, parts))


def _bulk(word: bytes) -> bytes:
    return b"$%d\r\n%b\r\n" % (len(word), word)


def _read(key: str, number: int) -> bytes:
    words = "XREADGROUP", "GROUP", "g", f"worker-{number}", "COUNT", str(COUNT)
    return _words(*words, "BLOCK", "1000", "STREAMS", key, ">")


async def main(directory: Path) -> None:
    gc.disable()  # a collection in one run, and none in the next, would be a difference
    lmdb_file._MAP_BYTES = 1024 * MiB  # valgrind cannot map a terabyte
    group_commit._SLOW_S = 1e9  # no commit delay: the loop's timers do not run
    settings = Settings(port=0, journal_segment_bytes=16 * MiB)
    store = JournalStore(directory, settings)
    server = Server(settings, store, _steady_clock())
    await server.listen(await bind(settings, settings.port))
    store._preallocator.tick(0)
    while store._preallocator.ready < 2:  # its thread would be counted
        await asyncio.sleep(0.01)
    Script(server).run()


if __name__ == "__main__":
    with asyncio.Runner(loop_factory=Loop) as runner:
        runner.run(main(Path(sys.argv[1])))
    os._exit(0)
