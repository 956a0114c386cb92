"""``python -m tests.bench NAME``: docs/internals/benchmarks.md has the methods.

Only ``instructions`` judges numbers: exit status 1 where a command became dearer.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from felixresp.config import MiB
from tests.bench import training
from tests.bench.collections import rates, sizes
from tests.bench.frameworks import jobs
from tests.bench.harness.peers import VALKEY_MISSING, circumstances, valkey
from tests.bench.instructions import counts
from tests.bench.loads import table
from tests.bench.loads.catalog import LOADS
from tests.bench.operations import (
    backup,
    backup_pause,
    copy_pause,
    finding,
    full_gc,
    gaps,
    growth,
    many_jobs,
    pages,
    recovery,
    shards,
    shared,
)
from tests.bench.soak import run as soak
from tests.bench.streams import (
    crowd,
    drain,
    engine,
    footprint,
    goals,
    idle,
    large,
    memory,
    pipelines,
    scaling,
    scheduling,
    suspended,
    wake,
)
from tests.bench.tasks import brokers, compare, joins, outbox
from tests.support.needs import REFERENCE_REDIS, missing

type Subparsers = argparse._SubParsersAction[argparse.ArgumentParser]
type Run = Callable[[argparse.Namespace], Iterator[str]]

_PEERS = REFERENCE_REDIS  # and Valkey
_WITHOUT_VALKEY = "copy", "growth", "loads"
_VENVS = Path(os.environ.get("VENVS", ".tox/frameworks"))
_NEEDS = {
    **dict.fromkeys(("scaling", "crowd", "recovery", "backup"), ("gcc",)),
    "scheduling": ("gcc",),
    "shared": ("gcc", "initdb"),
    "training": ("gcc", "npm"),
    **dict.fromkeys(
        ("goals", "drain", "memory", "types", "pipelines"), ("gcc", _PEERS)
    ),
    **dict.fromkeys(("wake", "large", "gaps", "growth", "copy"), (_PEERS,)),
    "loads": ("gcc", "initdb", _PEERS),
    "frameworks": ("npm", _PEERS),
    "tasks": ("gcc", _PEERS),
    "celery": (_PEERS,),
    "shards": ("gcc", "haproxy", "initdb"),
    "outbox": ("initdb",),
    "soak": ("initdb",),
    "instructions": ("valgrind", _PEERS),
    "pages": ("chromium", "chromedriver"),
}


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench", description=__doc__)
    runs = parser.add_subparsers(dest="run", required=True)
    compared = runs.add_parser("goals", help="rates beside the peers, as Markdown")
    compared.add_argument("--rounds", type=int, default=5)
    compared.add_argument("--messages", type=int, default=50_000)
    compared.add_argument("--only", choices=goals.GOALS, nargs="+", default=())
    compared.add_argument("--wheel", type=Path, help="to measure in the same rounds")
    loaded = runs.add_parser("loads", help="where felixresp wins and where it loses")
    loaded.add_argument("--only", choices=LOADS, nargs="+", default=LOADS)
    loaded.add_argument("--rounds", type=int, default=5)
    loaded.add_argument("--seconds", type=float, default=0.5, help="of a server's turn")
    woken = runs.add_parser("wake", help="how soon a blocked reader has an entry")
    woken.add_argument("--entries", type=int, default=3000)
    filled = runs.add_parser("memory", help="a stream of millions of entries")
    filled.add_argument("--entries", type=int, default=5_000_000)
    filled.add_argument("--table", action="store_true", help="beside the peers")
    _add_growing(runs)
    _add_operations(runs)
    _add_features(runs)
    runs.add_parser("engine", help="poll and ack in the group engine alone")
    counted = runs.add_parser("instructions", help="of each command, under callgrind")
    counted.add_argument("--record", action="store_true", help="a new baseline")
    counted.add_argument(
        "--only", choices=counts.SUBJECTS, nargs="+", default=counts.SUBJECTS
    )
    runs.add_parser("training", help="the loads that a release is compiled for")
    options = parser.parse_args()
    if line := _missing(options):
        print(line, file=sys.stderr)
        return 2
    match options.run:
        case "goals":
            lines = goals.measure(
                options.only,
                rounds=options.rounds,
                messages=options.messages,
                wheel=options.wheel,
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
            lines = training.train(_VENVS)
        case "instructions":
            return _count(options.only, record=options.record)
        case _:
            lines = _RUNS[options.run](options)
    for line in lines:
        print(line, flush=True)
    return 0


def _missing(options: argparse.Namespace) -> str:
    needs = _NEEDS.get(options.run, ())
    if getattr(options, "redis", False):
        needs += (_PEERS,)
    needs_valkey = _PEERS in needs and options.run not in _WITHOUT_VALKEY
    return missing(*needs) or (VALKEY_MISSING if needs_valkey and not valkey() else "")


def _add_features(runs: Subparsers) -> None:
    piped = runs.add_parser("pipelines", help="their rate, and another client's p99")
    piped.add_argument("--rounds", type=int, default=3)
    piped.add_argument("--seconds", type=float, default=4, help="of each load")
    timed = runs.add_parser("scheduling", help="lanes, and entries for later")
    timed.add_argument("--only", choices=_SCHEDULING, nargs="+", default=_SCHEDULING)
    timed.add_argument("--rounds", type=int, default=5)
    timed.add_argument("--messages", type=int, default=50_000, help="in a round")
    timed.add_argument(
        "--due", type=int, default=1000, help="entries whose lateness counts"
    )
    timed.add_argument("--entries", type=int, nargs="+", default=[100_000, 1_000_000])
    typed = runs.add_parser("types", help="collections and scripts, beside the peers")
    typed.add_argument("--only", choices=_TYPES, nargs="+", default=_TYPES)
    typed.add_argument("--rounds", type=int, default=5)
    typed.add_argument("--messages", type=int, default=30_000, help="in a round")
    typed.add_argument("--members", type=int, default=1_000_000)
    typed.add_argument("--keys", type=int, default=1_000_000)
    typed.add_argument("--elements", type=int, default=10_000_000)
    worked = runs.add_parser("frameworks", help="empty jobs, beside the peers")
    worked.add_argument(
        "--only", choices=jobs.FRAMEWORKS, nargs="+", default=jobs.FRAMEWORKS
    )
    worked.add_argument("--rounds", type=int, default=5)
    worked.add_argument("--jobs", type=int, default=2000, help="in a round")
    worked.add_argument("--venvs", type=Path, default=_VENVS, help="to install them in")
    relayed = runs.add_parser("outbox", help="from commit to start, and rows a second")
    relayed.add_argument("--rows", type=int, default=50_000, help="in the backlog")
    relayed.add_argument("--singles", type=int, default=200, help="for the idle worker")
    celery = runs.add_parser("celery", help="Celery on felixresp:// and on Redis")
    pools = list(brokers.POOLS)
    celery.add_argument("--only", choices=pools, nargs="+", default=pools)
    celery.add_argument("--rounds", type=int, default=3)
    celery.add_argument("--jobs", type=int, default=1500, help="in the backlog")
    tasks = runs.add_parser("tasks", help="the task API beside Celery and others")
    others = list(compare.PEERS)
    tasks.add_argument("--only", choices=others, nargs="*", default=others)
    tasks.add_argument("--processes", type=int, default=2)
    tasks.add_argument("--rounds", type=int, default=4)
    tasks.add_argument("--seconds", type=float, default=3, help="to time each backlog")
    tasks.add_argument("--singles", type=int, default=30, help="for the idle worker")
    tasks.add_argument("--venvs", type=Path, default=_VENVS, help="to install them in")


def _add_growing(runs: Subparsers) -> None:
    """How it goes on when things grow."""
    scaled = runs.add_parser("scaling", help="the loop beside many of everything")
    scaled.add_argument("--rounds", type=int, default=5)
    scaled.add_argument("--scale", type=float, default=1.0, help="less than 1: smaller")
    scaled.add_argument("rows", nargs="*", help="words in the names of the rows")
    grown = runs.add_parser("growth", help="one operation at ten times the size")
    grown.add_argument("--only", choices=growth.SHAPES, nargs="+", default=())
    grown.add_argument("--scale", type=float, default=1.0, help="less than 1: smaller")
    crowded = runs.add_parser("crowd", help="many workers that stay connected")
    crowded.add_argument("--workers", type=int, default=5000)
    crowded.add_argument("--beside", type=int, default=100, help="so few workers")
    crowded.add_argument("--redis", action="store_true", help="both are Redis")
    crowded.add_argument("--rounds", type=int, default=300)
    drained = runs.add_parser("drain", help="a cold backlog, beside the peers")
    drained.add_argument("--entries", type=int, default=5_000_000)
    drained.add_argument("--rounds", type=int, default=3)
    drained.add_argument("--consumers", type=int, default=4)
    drained.add_argument("--count", type=int, default=100)
    rested = runs.add_parser("idle", help="the CPU that waiting readers cost")
    rested.add_argument("--readers", type=int, default=5000)
    rested.add_argument("--groups", type=int, default=1000)
    rested.add_argument("--seconds", type=float, default=10)
    asleep = runs.add_parser("suspended", help="the CPU that suspended jobs cost")
    asleep.add_argument("--jobs", type=int, default=100_000)
    asleep.add_argument("--rounds", type=int, default=500)
    asleep.add_argument("--seconds", type=float, default=10)
    taken = runs.add_parser("footprint", help="disk by size, and memory after a burst")
    taken.add_argument("--bytes", type=int, nargs="+", default=footprint.SIZES)
    taken.add_argument("--total-mib", type=int, default=100)
    sized = runs.add_parser("large", help="large entries, beside the peers")
    sized.add_argument("--mib", type=int, nargs="+", default=[1, 64])
    sized.add_argument("--total-mib", type=int, default=256)
    longest = runs.add_parser("gaps", help="how long others wait, beside the peers")
    longest.add_argument(
        "--scale", type=float, default=1.0, help="less than 1: smaller"
    )
    longest.add_argument("words", nargs="*", help="words in the names of the rows")


def _add_operations(runs: Subparsers) -> None:
    many = runs.add_parser("jobs", help="counting and changing very many jobs")
    many.add_argument("--jobs", type=int, default=1_000_000)
    browsed = runs.add_parser("pages", help="what felixresp web costs the server")
    browsed.add_argument("--streams", type=int, default=10_000)
    browsed.add_argument("--letters", type=int, default=1_000_000)
    sought = runs.add_parser("finding", help="what the search, workers and cron cost")
    sought.add_argument("--streams", type=int, default=10_000)
    sought.add_argument("--jobs", type=int, default=1_000_000)
    saved = runs.add_parser("backup", help="how long others wait during a backup")
    saved.add_argument("--entries", type=int, default=2_000_000)
    saved.add_argument("--rounds", type=int, default=16)
    paused = runs.add_parser("backup-pause", help="a backup's pause of two shards")
    paused.add_argument("--keys", type=int, nargs="+", default=[10_000, 500_000])
    paused.add_argument("--store", help="the URL of an empty PostgreSQL database")
    copied = runs.add_parser("copy", help="the pause of a move from Redis")
    copied.add_argument("--scale", type=float, default=1.0, help="less than 1: smaller")
    apart = runs.add_parser("shared", help="a directory, a near and a far PostgreSQL")
    apart.add_argument("--only", choices=shared.LOADS, nargs="+", default=shared.LOADS)
    apart.add_argument("--rounds", type=int, default=5)
    apart.add_argument("--seconds", type=float, default=1, help="of a server's turn")
    apart.add_argument("--delay-ms", type=float, default=1.5, help="of a round trip")
    apart.add_argument("--standbys", type=int, choices=(1, 2), default=1)
    spread = runs.add_parser("shards", help="what shards and the router cost and gain")
    spread.add_argument("--only", choices=shards.PARTS, nargs="+", default=shards.PARTS)
    spread.add_argument("--rounds", type=int, default=5)
    spread.add_argument("--messages", type=int, default=20_000, help="in a round")
    crashed = runs.add_parser("recovery", help="a start after kill -9")
    crashed.add_argument("--mib", type=int, nargs="+", default=[64, 900])
    purged = runs.add_parser("gc", help="the pause of a full garbage collection")
    purged.add_argument("shapes", nargs="*", default=full_gc.USUAL_SHAPES)
    joined = runs.add_parser("joins", help="children, and jobs that are suspended")
    joined.add_argument("--sizes", type=int, nargs="+", default=[10_000, 100_000])
    soaked = runs.add_parser("soak", help="memory and disk under an hour of churn")
    soaked.add_argument("--minutes", type=float, default=60)


# fmt: off
_TYPES: Mapping[str, Run] = {
    "rates": lambda o: rates.measure(o.rounds, o.messages),
    "members": lambda o: sizes.many_members(o.members),
    "keys": lambda o: sizes.many_keys(o.keys),
    "list": lambda o: sizes.long_list(o.elements),
}
_SCHEDULING: Mapping[str, Run] = {
    "rates": lambda o: scheduling.loop_rates(o.rounds, o.messages),
    "lateness": lambda o: scheduling.lateness(o.due),
    "sizes": lambda o: scheduling.sizes(o.entries),
}
_RUNS: Mapping[str, Run] = {
    "scheduling": lambda o: _parts(_SCHEDULING, o),
    "loads": lambda o: table.measure(o.only, o.rounds, o.seconds),
    "pipelines": lambda o: pipelines.measure(o.rounds, o.seconds),
    "types": lambda o: _parts(_TYPES, o),
    "frameworks": lambda o: jobs.measure(o.only, o.venvs, o.rounds, o.jobs),
    "celery": lambda o: brokers.measure(o.only, o.rounds, o.jobs),
    "tasks": lambda o: compare.measure(
        o.only, o.venvs, compare.Size(o.processes, o.rounds, o.seconds, o.singles)
    ),
    "joins": lambda o: joins.measure(o.sizes),
    "outbox": lambda o: outbox.measure(o.rows, o.singles),
    "scaling": lambda o: scaling.measure(o.rows, o.rounds, o.scale),
    "growth": lambda o: growth.measure(o.only, o.scale),
    "crowd": lambda o: crowd.measure(o.workers, o.beside, o.rounds, redis=o.redis),
    "drain": lambda o: drain.compare(o.entries, o.rounds, o.consumers, o.count),
    "idle": lambda o: idle.measure(o.readers, o.groups, o.seconds),
    "suspended": lambda o: suspended.measure(o.jobs, o.rounds, o.seconds),
    "footprint": lambda o: footprint.measure(o.bytes, o.total_mib * MiB),
    "large": lambda o: large.compare([n * MiB for n in o.mib], o.total_mib * MiB),
    "shared": lambda o: shared.measure(
        o.only, o.rounds, o.seconds, o.delay_ms, o.standbys
    ),
    "shards": lambda o: shards.measure(o.only, o.rounds, o.messages),
    "gaps": lambda o: gaps.measure(o.words, o.scale),
    "jobs": lambda o: many_jobs.measure(o.jobs),
    "pages": lambda o: pages.measure(o.streams, o.letters),
    "finding": lambda o: finding.measure(o.streams, o.jobs),
    "backup": lambda o: backup.measure(o.entries, o.rounds),
    "backup-pause": lambda o: backup_pause.measure(o.keys, 3, o.store),
    "copy": lambda o: copy_pause.measure(o.scale),
    "gc": lambda o: full_gc.measure(o.shapes),
    "soak": lambda o: soak.measure(o.minutes),
    "recovery": lambda o: recovery.measure([n * MiB for n in o.mib]),
}
# fmt: on


def _parts(parts: Mapping[str, Run], options: argparse.Namespace) -> Iterator[str]:
    yield f"{circumstances()}:"
    for name in options.only:
        yield ""
        yield from parts[name](options)


def _count(subjects: list[str], *, record: bool) -> int:
    try:
        for line in counts.record() if record else counts.compare(subjects):
            print(line, flush=True)
    except counts.Dearer as error:
        print(f"costs more than it may: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
