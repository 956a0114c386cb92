"""``python -m tests.bench goals | wake | scaling | crowd | drain | idle | memory |
footprint | recovery | large | gaps | pages | backup | shared | engine | instructions |
training``.

Only ``instructions`` judges numbers: exit status 1 where a command became dearer.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable, Iterator, Mapping
from typing import TypeAlias

from felixresp.config import MiB
from tests.bench import (
    backup,
    crowd,
    drain,
    engine,
    footprint,
    gaps,
    goals,
    idle,
    instructions,
    large,
    memory,
    pages,
    recovery,
    scaling,
    shared,
    training,
    wake,
)
from tests.needs import missing

Subparsers: TypeAlias = "argparse._SubParsersAction[argparse.ArgumentParser]"


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench", description=__doc__)
    runs = parser.add_subparsers(dest="run", required=True)
    compared = runs.add_parser("goals", help="rates beside redis-server, as Markdown")
    compared.add_argument("--rounds", type=int, default=5)
    compared.add_argument("--messages", type=int, default=50_000)
    compared.add_argument("--only", choices=goals.GOALS, nargs="+", default=())
    woken = runs.add_parser("wake", help="how soon a blocked reader has an entry")
    woken.add_argument("--entries", type=int, default=3000)
    filled = runs.add_parser("memory", help="a stream of millions of entries")
    filled.add_argument("--entries", type=int, default=5_000_000)
    filled.add_argument("--table", action="store_true", help="beside redis-server")
    _add_growing(runs)
    runs.add_parser("engine", help="poll and ack in the group engine alone")
    counted = runs.add_parser("instructions", help="of each command, under callgrind")
    counted.add_argument("--record", action="store_true", help="a new baseline")
    runs.add_parser("training", help="the loads that a release is compiled for")
    options = parser.parse_args()
    needs = {
        "goals": ["gcc", "redis-server"],
        "wake": ["redis-server"],
        "scaling": ["gcc"],
        "crowd": ["gcc"],
        "drain": ["gcc", "redis-server"],
        "idle": [],
        "memory": ["gcc", "redis-server"],
        "footprint": [],
        "recovery": ["gcc"],
        "large": ["redis-server"],
        "gaps": ["redis-server"],
        "pages": ["chromium", "chromedriver"],
        "backup": ["gcc"],
        "shared": ["gcc", "redis-server"],
        "engine": [],
        "instructions": ["valgrind"],
        "training": ["gcc"],
    }[options.run]
    if line := missing(*needs):
        print(line, file=sys.stderr)
        return 2
    match options.run:
        case "goals":
            lines = goals.measure(
                options.only, rounds=options.rounds, messages=options.messages
            )
        case "wake":
            lines = wake.measure(options.entries)
        case "memory":
            lines = memory.measure(options.entries)
            if options.table:
                lines = memory.table(sorted({1_000_000, options.entries}))
        case "engine":
            lines = engine.measure()
        case "training":
            lines = training.train()
        case "instructions":
            return _count(record=options.record)
        case _:
            lines = GROWING[options.run](options)
    for line in lines:
        print(line, flush=True)
    return 0


def _add_growing(runs: Subparsers) -> None:
    """How it goes on when things grow."""
    scaled = runs.add_parser("scaling", help="the loop beside many of everything")
    scaled.add_argument("--rounds", type=int, default=5)
    scaled.add_argument("--scale", type=float, default=1.0, help="less than 1: smaller")
    scaled.add_argument("rows", nargs="*", help="words in the names of the rows")
    crowded = runs.add_parser("crowd", help="many workers that stay connected")
    crowded.add_argument("--workers", type=int, default=5000)
    crowded.add_argument("--beside", type=int, default=100, help="so few workers")
    crowded.add_argument("--redis", action="store_true", help="both are redis-server")
    crowded.add_argument("--rounds", type=int, default=300)
    drained = runs.add_parser("drain", help="a cold backlog, beside redis-server")
    drained.add_argument("--entries", type=int, default=5_000_000)
    drained.add_argument("--rounds", type=int, default=3)
    drained.add_argument("--consumers", type=int, default=4)
    drained.add_argument("--count", type=int, default=100)
    rested = runs.add_parser("idle", help="the CPU that waiting readers cost")
    rested.add_argument("--readers", type=int, default=5000)
    rested.add_argument("--groups", type=int, default=1000)
    rested.add_argument("--seconds", type=float, default=10)
    taken = runs.add_parser("footprint", help="disk by size, and memory after a burst")
    taken.add_argument("--bytes", type=int, nargs="+", default=footprint.SIZES)
    taken.add_argument("--total-mib", type=int, default=100)
    sized = runs.add_parser("large", help="large entries, beside redis-server")
    sized.add_argument("--mib", type=int, nargs="+", default=[1, 64])
    sized.add_argument("--total-mib", type=int, default=256)
    longest = runs.add_parser("gaps", help="how long others wait, beside redis-server")
    longest.add_argument(
        "--scale", type=float, default=1.0, help="less than 1: smaller"
    )
    longest.add_argument("words", nargs="*", help="words in the names of the rows")
    browsed = runs.add_parser("pages", help="what felixresp web costs the server")
    browsed.add_argument("--streams", type=int, default=10_000)
    browsed.add_argument("--letters", type=int, default=1_000_000)
    saved = runs.add_parser("backup", help="how long others wait during a backup")
    saved.add_argument("--entries", type=int, default=2_000_000)
    saved.add_argument("--rounds", type=int, default=16)
    apart = runs.add_parser("shared", help="data in PostgreSQL, beside the own journal")
    apart.add_argument("--rounds", type=int, default=5)
    crashed = runs.add_parser("recovery", help="a start after kill -9")
    crashed.add_argument("--mib", type=int, nargs="+", default=[64, 900])


# fmt: off
GROWING: Mapping[str, Callable[[argparse.Namespace], Iterator[str]]] = {
    "scaling": lambda o: scaling.measure(o.rows, o.rounds, o.scale),
    "crowd": lambda o: crowd.measure(o.workers, o.beside, o.rounds, redis=o.redis),
    "drain": lambda o: drain.compare(o.entries, o.rounds, o.consumers, o.count),
    "idle": lambda o: idle.measure(o.readers, o.groups, o.seconds),
    "footprint": lambda o: footprint.measure(o.bytes, o.total_mib * MiB),
    "large": lambda o: large.compare([n * MiB for n in o.mib], o.total_mib * MiB),
    "shared": lambda o: shared.measure(o.rounds),
    "gaps": lambda o: gaps.measure(o.words, o.scale),
    "pages": lambda o: pages.measure(o.streams, o.letters),
    "backup": lambda o: backup.measure(o.entries, o.rounds),
    "recovery": lambda o: recovery.measure([n * MiB for n in o.mib]),
}
# fmt: on


def _count(*, record: bool) -> int:
    try:
        for line in instructions.record() if record else instructions.compare():
            print(line, flush=True)
    except instructions.Dearer as error:
        print(f"costs more than it may: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
