"""The gap in writes at a failover and at a handover, with much data.

The first end comes right after the data was written. Writes go on meanwhile.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from itertools import count, islice
from math import inf
from pathlib import Path
from signal import SIGKILL, SIGTERM

from tests.support.postgresql import Pair, query
from tests.support.server_process import ServerProcess
from tests.support.waiting import until
from tests.support.wire import Lost, Wire

GAP_MAX_S = 3.0
_GIVE_UP_S = 60.0
_AFTERWARDS = 20  # Pipelines that are written after the primary's end.
_BATCH = 1000
_TEXT = b"x" * 100
_READY = """
select from felixresp.node where ready and id <> (select node from felixresp.partition)
"""


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--keys", type=int, default=0, help="of five types")
    parser.add_argument("--entries", type=int, default=0, help="of 100 bytes")
    parser.add_argument("--streams", type=int, default=10, help="each with a group")
    parser.add_argument("--pending", type=int, default=0, help="claimed entries")
    parser.add_argument("--rounds", type=int, default=1, help="a kill and a stop each")


def _data(options: argparse.Namespace) -> Iterator[tuple[bytes | int, ...]]:
    for number in range(options.keys):
        key = b"key:%d" % number
        yield (
            (b"SET", key, _TEXT),
            (b"HSET", key, b"state", b"waiting", b"data", _TEXT),
            (b"RPUSH", key, b"first", b"second"),
            (b"SADD", key, b"first", b"second"),
            (b"ZADD", key, 1, b"first", 2, b"second"),
        )[number % 5]
    streams = [b"stream:%d" % number for number in range(options.streams)]
    for key in streams:
        yield b"XGROUP", b"CREATE", key, b"workers", 0, b"MKSTREAM"
    for number in range(options.entries):
        yield b"XADD", streams[number % len(streams)], b"*", b"data", _TEXT
    for number in range(options.pending // 10):
        read = b"XREADGROUP", b"GROUP", b"workers", b"worker:%d" % number, b"COUNT", 10
        yield *read, b"STREAMS", streams[number % len(streams)], b">"


def _measure(primary: ServerProcess, standby: ServerProcess, *, kill: bool) -> float:
    """Write through the standby while the primary ends; the longest wait."""
    longest_s, answered_s, numbers = 0.0, time.monotonic(), count()
    ends_s, left = answered_s + 1, _AFTERWARDS
    while left and time.monotonic() - answered_s < _GIVE_UP_S:
        with suppress(*Lost), Wire(standby.port) as wire:
            while left:
                keys = [b"n:%d" % number for number in islice(numbers, 100)]
                wire.call_many([(b"SET", key, 1) for key in keys])
                longest_s = max(longest_s, time.monotonic() - answered_s)
                answered_s = time.monotonic()
                if answered_s > ends_s:
                    primary.process.send_signal(SIGKILL if kill else SIGTERM)
                    ends_s = inf
                left -= primary.process.poll() is not None
                time.sleep(0.01)
        time.sleep(0.01)
    return inf if left else longest_s


def main(options: argparse.Namespace) -> int:
    gaps = []
    with tempfile.TemporaryDirectory() as folder, Pair() as pair, ExitStack() as stack:

        def start() -> ServerProcess:
            flags = f"--store={pair.url}", "--group-visibility-timeout-ms=3600000"
            return stack.enter_context(ServerProcess.start(Path(folder), *flags))

        primary, standby, data = start(), start(), _data(options)
        with Wire(primary.port) as wire:
            while batch := list(islice(data, _BATCH)):
                wire.call_many(batch)
            keys = wire.call("DBSIZE")
        cpu = f"primary {primary.cpu_s:.1f} s, standby {standby.cpu_s:.1f} s"
        print(f"{keys} keys, {options.entries} entries; CPU so far: {cpu}")
        for kill in (True, False) * options.rounds:
            until(lambda: query(pair.url, _READY))
            gaps.append(_measure(primary, standby, kill=kill))
            print(f"{'failover' if kill else 'handover'}: {gaps[-1]:.2f} s")
            for line in standby.lines:
                if "ready on" in line or "again" in line:
                    print("   ", line.rpartition(";")[2].strip())
            primary, standby = standby, start()
    return int(max(gaps) > GAP_MAX_S)
