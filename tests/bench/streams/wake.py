"""How long a blocked reader waits for an entry, beside the faster peer.

The time from sending an XADD to the first byte at a reader on another connection. The
servers take turns, some entries each: one after the other, or each after a rest, in
which processors and disks fall asleep and caches grow cold.
"""

from __future__ import annotations

import os
import socket
import statistics
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from itertools import product

from hiredis import pack_command

from tests.bench.harness.peers import circumstances
from tests.bench.harness.process import wait_until_quiet
from tests.bench.harness.rounds import FELIXRESP, best_peer, peer_sides, running
from tests.support.server_process import HOST
from tests.support.wire import REPLY_TIMEOUT_S

REST_S = 0.002  # the reader is parked, and the server has nothing left to do
TURN = 100  # entries
READERS = {
    "XREADGROUP": "XREADGROUP GROUP g reader COUNT 10 BLOCK 0 STREAMS key >",
    # with $ it would miss an entry that overtakes it
    "XREAD": "XREAD COUNT 10 BLOCK 0 STREAMS key {last}",
}


class Pair:
    """A producer and a reader of one server."""

    def __init__(self, port: int) -> None:
        self._producer, self._reader = (
            socket.create_connection((HOST, port), REPLY_TIMEOUT_S) for _ in range(2)
        )
        for client in (self._producer, self._reader):
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._ask("XGROUP CREATE key g $ MKSTREAM")
        self._last = "0-0"

    def wake_us(self, request: str, *, rested: bool) -> float:
        self._reader.sendall(_packed(request.format(last=self._last)))
        if rested:
            time.sleep(REST_S)
        else:
            self._ask("PING")  # when it is answered, the reader is parked
        add = _packed(f"XADD key * field {'x' * 100}")
        began_ns = time.perf_counter_ns()
        self._producer.sendall(add)
        self._reader.recv(4096)
        took_ns = time.perf_counter_ns() - began_ns
        self._last = self._producer.recv(4096).split()[1].decode()
        self._ask(f"XACK key g {self._last}")
        return took_ns / 1000

    def close(self) -> None:
        self._producer.close()
        self._reader.close()

    def _ask(self, request: str) -> None:
        self._producer.sendall(_packed(request))
        self._producer.recv(4096)


def measure(entries: int) -> Iterator[str]:
    """Lines to print, as they become known."""
    yield f"{circumstances()}, {entries} entries for a reader that is blocked:"
    yield ""
    yield "| reader | server | p50 us | peer | ratio | p99 us | peer | ratio | which |"
    yield "|---" * 9 + "|"
    with running([FELIXRESP, *peer_sides()]) as servers, ExitStack() as stack:
        for server in servers:
            wait_until_quiet(server)  # a new one prepares files that it will need
        os.sync()  # else the first entries wait for the disk to take those
        pairs = [stack.enter_context(closing(Pair(s.port))) for s in servers]
        for (reader, request), rested in product(READERS.items(), (False, True)):
            ours, *others = _in_turns(pairs, request, entries, rested=rested)
            peer, theirs = best_peer(others, statistics.median)
            cells = [f"{reader:<10}", "rested" if rested else "busy  "]
            for percent in (50, 99):
                our, their = ours[percent - 1], theirs[percent - 1]
                cells += [f"{our:<6.0f}", f"{their:<5.0f}", f"{our / their:<5.2f}"]
            yield f"| {' | '.join(cells)} | {peer} |"


def _in_turns(
    pairs: Sequence[Pair], request: str, entries: int, *, rested: bool
) -> list[list[float]]:
    """Percentiles of each, in microseconds."""
    took: list[list[float]] = [[] for _ in pairs]
    turns = list(zip(pairs, took, strict=True))
    for _ in range(1 + max(1, entries // TURN)):
        for pair, found in turns:
            found += [pair.wake_us(request, rested=rested) for _ in range(TURN)]
        turns.reverse()  # what comes from elsewhere hits both alike
    # the first one warmed them up
    return [statistics.quantiles(found[TURN:], n=100) for found in took]


def _packed(request: str) -> bytes:
    packed: bytes = pack_command(tuple(request.split()))  # type: ignore[arg-type]
    return packed
