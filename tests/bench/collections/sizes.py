"""A million members, a million keys and a list larger than memory: waits and bytes."""

from __future__ import annotations

import re
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

from felixresp.config import MiB, Settings
from tests.bench.harness.load import build, command, repeated, run
from tests.bench.harness.process import info_number, memory_mb, wait_until_quiet
from tests.bench.harness.requests import JOB, VALUE, Command
from tests.bench.harness.rounds import FELIXRESP, Side, best_peer, peer_sides, running
from tests.bench.harness.waits import longest_wait_ms
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

_CHANGES = 100
_LOOK_EVERY_S = 0.05
_FREEING_S = 2e-6  # ample for freeing one member in the background
_POPPED = 1000  # elements at once
# load.c explains # and ?.
_ADDS: Mapping[str, Command] = {
    "hash": ("HSET", "key", "#", VALUE[:30]),
    "list": ("LPUSH", "key", "#"),
    "set": ("SADD", "key", "#"),
    "sorted set": ("ZADD", "key", "?", "#"),
}


def many_members(members: int, types: Sequence[str] = tuple(_ADDS)) -> Iterator[str]:
    yield f"| {members:,} members | felixresp | peer | which |"
    yield "|---|---|---|---|"
    program = build()
    for name in types:
        found = []
        for side in (FELIXRESP, *peer_sides()):
            with running([side]) as (server,):
                found.append(dict(_life(program, server, _ADDS[name], members)))
        yield from _rows(f"{name}: ", *found)


def many_keys(keys: int) -> Iterator[str]:
    yield f"| {keys:,} hashes of 260 bytes | felixresp | peer | which |"
    yield "|---|---|---|---|"
    program = build()
    sides = FELIXRESP, *peer_sides()
    yield from _rows("", *(dict(_jobs(program, side, keys)) for side in sides))


def long_list(elements: int) -> Iterator[str]:
    """felixresp alone: a peer has all of it in memory."""
    cache_mb = Settings().cache_max_bytes / MiB
    yield f"A list of {elements:,} times 200 bytes, and a cache of {cache_mb:.0f} MB:"
    yield ""
    yield "| while it is | elements/s | most memory, MB |"
    yield "|---|---|---|"
    push = repeated(("LPUSH", "key", VALUE), elements, 4, 500)
    pop = repeated(("RPOP", "key", _POPPED), -(-elements // _POPPED), 1, 1)
    program = build()
    with running([FELIXRESP]) as (server,):
        for name, shape in (("pushed", push), ("popped", pop)):
            began = time.monotonic()
            most_mb = _most_mb(server, command(program, server.port, "-", shape))
            rate = elements / (time.monotonic() - began)
            yield f"| {name} | {rate:.0f} | {most_mb:.0f} |"


def _rows(
    prefix: str, ours: Mapping[str, float], *others: Mapping[str, float]
) -> Iterator[str]:
    """Less is better in each row."""
    for name, number in ours.items():
        peer, best = best_peer([each[name] for each in others])
        yield f"| {prefix}{name} | {number:,.1f} | {best:,.1f} | {peer} |"


def _life(
    program: Path, server: ServerProcess, add: Command, members: int
) -> Iterator[tuple[str, float]]:
    wait_ms = partial(longest_wait_ms, server.port)
    grow = partial(run, program, server.port, "-", repeated(add, members, 1, 100))
    with Wire(server.port) as wire:
        yield "longest wait while it grows, ms", wait_ms(grow)
        yield "while it is stored, ms", wait_ms(lambda: _store(wire))
        yield (
            "bytes logged for a new member",
            _logged_bytes(wire, add, range(1, _CHANGES)),
        )
        yield "in a commit of its own", _logged_bytes(wire, add, range(1))
        wait_until_quiet(server, 1)
        before = _written_bytes(server)
        _store(wire)
        yield (
            f"kB stored after {_CHANGES} of them",
            (_written_bytes(server) - before) / 1000,
        )

        def drop() -> None:
            wire.call("UNLINK", "key")
            _store(wire)
            time.sleep(members * _FREEING_S)  # The pings keep it from being quiet.

        yield "longest wait while it is dropped, ms", wait_ms(drop)


def _logged_bytes(wire: Wire, add: Command, numbers: range) -> float:
    """For each of these new members, which are sent together."""
    before = info_number(wire, "persistence", "aof_current_size")
    made = [{"#": f"new:{number:015}", "?": number} for number in numbers]
    wire.call_many([[each.get(word, word) for word in add] for each in made])
    return (info_number(wire, "persistence", "aof_current_size") - before) / len(made)


def _jobs(program: Path, side: Side, keys: int) -> Iterator[tuple[str, float]]:
    with tempfile.TemporaryDirectory() as name:
        data = Path(name, "data")
        with side.start(data) as server, Wire(server.port) as wire:
            empty_mb = memory_mb(server)["RssAnon"]

            def bytes_each() -> float:
                wait_until_quiet(server)
                return (memory_mb(server)["RssAnon"] - empty_mb) * MiB / keys

            shape = repeated(("HSET", "#", *JOB), keys, 1, 100)
            grow = partial(run, program, server.port, "-", shape)
            yield (
                "longest wait while they are added, ms",
                longest_wait_ms(server.port, grow),
            )
            _store(wire)
            yield "bytes for each, with its key", bytes_each()
            server.terminate()
        with side.start(data) as server:
            yield "a start, ms", server.start_s * 1000
            yield "bytes for each after it", bytes_each()


def _store(wire: Wire) -> None:
    """A checkpoint; a peer rewrites its log."""
    wire.call("BGREWRITEAOF")
    busy = rb"(?:aof_rewrite_(?:in_progress|scheduled)|rdb_bgsave_in_progress):1"
    while re.search(busy, wire.call("INFO", "persistence")):
        time.sleep(_LOOK_EVERY_S)


def _written_bytes(server: ServerProcess) -> int:
    """By all its calls of write, and by those of the children that have ended."""
    return int(Path(f"/proc/{server.pid}/io").read_text().split("wchar:")[1].split()[0])


def _most_mb(server: ServerProcess, load: Sequence[str]) -> float:
    most_mb = 0.0
    with subprocess.Popen(load, stdout=subprocess.DEVNULL) as process:
        while process.returncode is None:
            time.sleep(_LOOK_EVERY_S)
            most_mb = max(most_mb, memory_mb(server)["RssAnon"])
            process.poll()
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, load)
    return most_mb
