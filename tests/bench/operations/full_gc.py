"""The pause of a full garbage collection, in the largest server that still runs one."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path

from felixresp.server.housekeeping.full_gc import OBJECTS_MAX
from tests.engine.memory.shapes import SHAPES
from tests.support.server_process import ServerProcess
from tests.support.waiting import until
from tests.support.wire import Wire

USUAL_SHAPES = (
    "strings that expire", "jobs' hashes", "a large sorted set", "queues",
    "a stream for each job", "claims of one entry", "retries", "dead letters",
)  # fmt: skip
_COLLECTED = re.compile(r"of (\d+) objects in (\d+) ms")
_FLAGS = "--durability=none", "--maxmemory=0"


def measure(shapes: Sequence[str]) -> Iterator[str]:
    yield "| shape | count | objects | pause, ms | ratio to an empty server |"
    yield "|---|---|---|---|---|"
    for shape in shapes:
        with (
            tempfile.TemporaryDirectory() as name,
            ServerProcess.start(Path(name), *_FLAGS) as server,
            Wire(server.port) as wire,
        ):
            yield _fill(server, wire, shape)


def _fill(server: ServerProcess, wire: Wire, name: str) -> str:
    shape = SHAPES[name]
    requests, per_item = shape.requests(10**6), len(shape.each.strip(";").split(";"))
    empty, empty_ms = _collect(server, wire)
    count, goal, objects = 0, shape.count, empty
    while objects < 0.9 * OBJECTS_MAX:
        while count < goal:
            wire.call_many(list(islice(requests, shape.count * per_item)))
            count += shape.count
        objects, pause_ms = _collect(server, wire)
        goal = count + count * (OBJECTS_MAX - objects) / (objects - empty) / 2
    return f"| {name} | {count} | {objects} | {pause_ms} | {pause_ms / empty_ms:.1f} |"


def _collect(server: ServerProcess, wire: Wire) -> tuple[int, int]:
    server.lines.clear()
    wire.call("MEMORY", "PURGE")
    found = until(lambda: _COLLECTED.search("\n".join(server.lines)))
    return int(found[1]), int(found[2])
