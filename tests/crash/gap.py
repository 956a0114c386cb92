"""The gap in writes at a failover and at a handover, with much data.

Each end comes while writes arrive in pipelines, some time after a checkpoint.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import count, islice
from pathlib import Path
from threading import Event

from tests.postgresql import Pair, query
from tests.server_process import ServerProcess
from tests.waiting import until
from tests.wire import Lost, Wire

GAP_MAX_S = 3.0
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


def _longest_gap_s(port: int, writing: Event, ended: Event) -> float:
    """Write through this server, until it has answered for a while after ``ended``."""
    longest_s, answered_s, left, numbers = 0.0, time.monotonic(), 20, count()
    while left:
        with suppress(*Lost), Wire(port) as wire:
            while left:
                wire.call_many(
                    [(b"SET", b"n:%d" % next(numbers), 1) for _ in range(100)]
                )
                longest_s = max(longest_s, time.monotonic() - answered_s)
                answered_s, left = time.monotonic(), left - ended.is_set()
                writing.set()
                time.sleep(0.01)
    return longest_s


def _measure(primary: ServerProcess, standby: ServerProcess, *, kill: bool) -> float:
    writing, ended = Event(), Event()
    with ThreadPoolExecutor(1) as pool:
        gap = pool.submit(_longest_gap_s, standby.port, writing, ended)
        writing.wait()
        time.sleep(1)
        primary.kill() if kill else primary.terminate()
        ended.set()
        return gap.result()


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
