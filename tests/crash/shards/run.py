"""Three nodes with four shards over one PostgreSQL: one node after another is killed.

Each shard has a stream of cluster clients and one of plain clients, and database 1 has
the job queues of jobs.py. A node returns when the others have taken its shards over.
"""

from __future__ import annotations

import argparse
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from tests.crash.failover.owners import VISIBILITY_MS
from tests.crash.frameworks.installing import PACKAGES, PROGRAMS
from tests.crash.frameworks.run import Framework, drain, let_flow
from tests.crash.history import Event
from tests.crash.load import Broken, Client, Load, read_final
from tests.crash.report import Report
from tests.crash.shards.clients import ClusterClient, PlainClient
from tests.crash.shards.cluster import SHARDS, Cluster
from tests.shards.nodes import key_in
from tests.support.postgresql import Pair
from tests.support.server_process import HOST

_JOBS = "plain clients in database 1"


class Source(NamedTuple):
    """A stream, and the kind of clients that use it."""

    kind: str
    key: str
    connect: Callable[[int, int], Client]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--kills", type=int, default=30)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--routers", type=int, default=1, help="0: no plain clients")
    parser.add_argument(
        "--node",
        type=Path,
        metavar="FOLDER",
        help="also run ioredis, node-redis and BullMQ, which are installed there",
    )


def main(options: argparse.Namespace) -> int:
    directory = Path(tempfile.mkdtemp(prefix="shards-"))
    programs = _node_programs(options.node.absolute()) if options.node else {}
    with Pair() as pair, ExitStack() as stack:
        cluster = Cluster(stack, directory, pair.url, options.routers)
        urls = " ".join(f"redis://{HOST}:{port}" for port in cluster.shard_ports)
        frameworks = [
            stack.enter_context(Framework(name, command, urls, directory / name))
            for name, command in programs.items()
        ]
        try:
            violations = _run(cluster, frameworks, options)
        except Broken as broken:
            violations = [str(broken)]
        for number, node in enumerate(cluster.nodes):
            (directory / f"node-{number}.log").write_text(node.log)
    print(f"violations: {len(violations)}", *violations[:20], sep="\n  ")
    if violations:
        print(f"logs: {directory}")
        return 1
    shutil.rmtree(directory)
    return 0


def _run(
    cluster: Cluster, frameworks: Sequence[Framework], options: argparse.Namespace
) -> list[str]:
    """Print the figures, and return the violations. Raises Broken."""
    raised: list[str] = []
    sources = _sources(cluster, raised, plain=options.routers > 0)
    dice, events = random.Random(options.seed), []
    with ExitStack() as stack:
        loads = [
            stack.enter_context(
                Load(
                    cluster.ports,
                    1,
                    1,
                    only_streams=kind != _JOBS,
                    stream=key,
                    connect=connect,
                )
            )
            for kind, key, connect in sources
        ]

        def flow() -> None:
            for load in loads:
                load.wait(3)
            let_flow(frameworks)

        for _ in range(options.kills):
            node = dice.choice(cluster.nodes)
            for name, inject in (
                ("kills", cluster.kill),
                ("returns", cluster.bring_back),
            ):
                flow()
                began_ns = time.monotonic_ns()
                inject(node)
                took_s = (time.monotonic_ns() - began_ns) / 1e9
                print(f"{name}: settled in {took_s:.1f} s", file=sys.stderr)
                events.append(
                    Event(name, began_ns, time.monotonic_ns(), name != "kills")
                )
        flow()
        for each in (*loads, *frameworks):
            each.stop_producing()
        histories = [load.finish() for load in loads]
    drain(frameworks)
    reports: dict[str, list[Report]] = {}
    for (kind, key, connect), history in zip(sources, histories, strict=True):
        final = read_final(
            cluster.ports[0], only_streams=kind != _JOBS, key=key, connect=connect
        )
        reports.setdefault(kind, []).append(
            Report(events, history, final, VISIBILITY_MS)
        )
    print(f"kills: {options.kills}")
    print(f"until a returned node owns a shard: {_spread(cluster.returns_s)}")
    for kind, own in reports.items():
        print(kind, *_lines(own), sep="\n  ")
    print(f"RedisCluster raised: {dict(Counter(raised)) or 'nothing'}")
    return [
        *(line for own in reports.values() for each in own for line in each.violations),
        *(line for each in frameworks for line in _judge(each)),
    ]


def _sources(cluster: Cluster, raised: list[str], *, plain: bool) -> list[Source]:
    kinds = {"cluster clients": partial(ClusterClient, cluster.shard_ports, raised)}
    if plain:
        kinds["plain clients"] = partial(PlainClient, cluster.ports, 0)
    sources = [
        Source(kind, key_in(shard, SHARDS, kind[0]), connect)
        for kind, connect in kinds.items()
        for shard in range(SHARDS)
    ]
    return (
        sources
        + [Source(_JOBS, "jobs", partial(PlainClient, cluster.ports, 1))] * plain
    )


def _lines(reports: Sequence[Report]) -> list[str]:
    added = sum(len(each.history.added) for each in reports)
    twice = sum(
        len(r.final.entries) - len(set(r.final.entries.values())) for r in reports
    )
    lines = [f"XADD answered: {added}; sent again and there twice: {twice}"]
    for name in ("kills", "returns"):
        gaps_s = [
            max(gaps) for gaps in zip(*(r.gaps_s(name) for r in reports), strict=False)
        ]
        lines.append(f"gap in writes at {name}: {_spread(gaps_s)}")
    jobs = reports[0].history.jobs
    return [*lines, *(jobs.lines() if jobs.sent else ())]


def _spread(times_s: Sequence[float]) -> str:
    if not times_s:
        return "none"
    return f"median {median(times_s):.2f} s, longest {max(times_s):.2f} s"


def _judge(framework: Framework) -> list[str]:
    """Print its figures, and return its violations."""
    failed = max(framework.enqueued, default=0) - len(framework.enqueued)
    print(f"{framework.line()}, {failed} errors in the producer")
    found = [f"{framework.name} lost job {job}" for job in framework.missing()]
    if framework.name == "ioredis" and (failed or framework.exits):
        found.append("ioredis raised errors")
    return found


def _node_programs(home: Path) -> dict[str, list[str]]:
    if not (home / "node_modules" / "redis").exists():
        install = "npm", "install", "--silent", "--ignore-scripts", f"--prefix={home}"
        subprocess.run([*install, *PACKAGES["bullmq"], "redis@6"], check=True)
    node = ["env", f"NODE_PATH={home}/node_modules", "node"]
    program = str(Path(__file__).with_name("with_cluster.cjs"))
    return {
        "ioredis": [*node, program, "ioredis"],
        "node-redis": [*node, program, "node-redis"],
        "bullmq": [*node, str(PROGRAMS / "with_bullmq.cjs")],
    }
