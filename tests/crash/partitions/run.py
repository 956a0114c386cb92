"""Plays faults one after another under load, and checks the history."""

from __future__ import annotations

import argparse
import random
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from tests.crash.load import Broken
from tests.crash.partitions.checker import Anomaly, check
from tests.crash.partitions.cluster import Cluster
from tests.crash.partitions.deadlines import GAP_MAX_S, LEASE_S, stretched, wait
from tests.crash.partitions.faults import FAULTS
from tests.crash.partitions.hosts import NODES
from tests.crash.partitions.operations import Operation, TaskNote
from tests.crash.partitions.workers import Workers
from tests.crash.partitions.workload import Workload, are_served, longest_gap_s
from tests.support.needs import missing
from tests.support.server_process import DidNotStart

NEEDS = "network namespaces", "nft", "initdb", "unshare", "mount"
# Each control takes a guarantee away, and has faults that show it.
_CONTROLS = {"async": ["db_promoted"], "claims": ["killed"] * 3}
_FAULT_S = 3 * LEASE_S  # A failover, and the time for which a server holds a request.
_SKEWS_S = -40, -3, 0, 3, 40
_WRITES = "incr", "add", "once", "push", "move", "poll", "read", "ack", "reject"


@dataclass(frozen=True, slots=True)
class Plan:
    faults: Sequence[str]
    seed: int = 0
    shards: int = 0
    fault_s: float = _FAULT_S
    skew: bool = False
    control: str | None = None


def shuffled_faults(seed: int) -> list[str]:
    return random.Random(seed).sample(list(FAULTS), len(FAULTS))


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--shards", type=int, default=0)
    parser.add_argument(
        "--faults",
        nargs="+",
        choices=FAULTS,
        metavar="FAULT",
        help=f"by default each once, in the seed's order: {', '.join(FAULTS)}",
    )
    parser.add_argument(
        "--fault-seconds", type=float, default=_FAULT_S, help="the least for each"
    )
    parser.add_argument(
        "--skew", action="store_true", help="set the nodes' clocks before each fault"
    )
    parser.add_argument(
        "--control",
        choices=_CONTROLS,
        help="must fail: asynchronous replication, or claims that are not durable",
    )


def main(options: argparse.Namespace) -> int:
    if reason := missing(*NEEDS, *(["libfaketime"] if options.skew else [])):
        print(reason)
        return 2
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))  # So the hosts are removed.
    usual = _CONTROLS.get(options.control) or shuffled_faults(options.seed)
    plan = Plan(
        options.faults or usual,
        options.seed,
        options.shards,
        options.fault_seconds,
        options.skew,
        options.control,
    )
    directory = Path(tempfile.mkdtemp(prefix="partitions-"))
    if run(plan, directory):
        print(f"the logs and the history are in {directory}")
        return 1
    shutil.rmtree(directory)
    return 0


def run(plan: Plan, directory: Path) -> list[Anomaly]:
    """Prints a line for each fault, and a summary."""
    anomalies = []
    try:
        for anomaly in _play_and_check(plan, directory):
            anomalies.append(anomaly)
    except (Broken, DidNotStart) as broken:
        anomalies.append(Anomaly("no progress", str(broken)))
    print(f"anomalies: {len(anomalies)}")
    for kind, count in Counter(anomaly.kind for anomaly in anomalies).items():
        first = next(anomaly for anomaly in anomalies if anomaly.kind == kind)
        print(f"  {kind} ({count}), such as {str(first.details)[:1000]}")
    return anomalies


def _play_and_check(plan: Plan, directory: Path) -> Iterator[Anomaly]:
    """Raises Broken."""
    with ExitStack() as stack:
        synchronous = plan.control != "async"
        cluster = Cluster(
            stack, directory, plan.shards, synchronous=synchronous, skew=plan.skew
        )
        workers = Workers(stack, cluster.network, directory)
        workload = Workload(cluster.network, plan.shards, plan.seed)
        workload.create_groups(durable_claims=plan.control != "claims")
        stack.callback(lambda: _save(workload.operations, directory / "history.log"))
        stack.enter_context(workload)
        workers.wait_for_a_run()
        workload.wait_for_service()
        yield from _play_all(plan, cluster, workload)
        stored, notes = workload.finish(), workers.finish()
        for host in cluster.ended() + workers.ended():
            yield Anomaly("process ended", f"on host {host}")
    operations = workload.operations
    _print_counts(operations, notes)
    yield from check(operations, stored, notes)
    effective = {each.kind for each in operations if each.has_effect}
    yield from (Anomaly("never tested", k) for k in _WRITES if k not in effective)


def _play_all(plan: Plan, cluster: Cluster, workload: Workload) -> Iterator[Anomaly]:
    dice, gaps_s = random.Random(plan.seed), []
    print("fault               at        node   lasted  gap by name  healed in")
    for name in plan.faults:
        if plan.skew:
            for host in NODES:
                cluster.set_clock(host, dice.choice(_SKEWS_S))
        fault, node = FAULTS[name], cluster.wait_for_standbys()
        print(f"{name:<20}{time.strftime('%T')}  {node:<4}", end="", flush=True)
        began_s = time.monotonic()
        with fault.inject(cluster, node):
            broken_ns = time.monotonic_ns()
            time.sleep(max(0, began_s + plan.fault_s - time.monotonic()))
            gap_s, bound_s = 0.0, stretched(GAP_MAX_S)
            if fault.bounded:
                gap_s = _wait_for_service_by_name(workload, broken_ns, bound_s)
            cluster.network.heal()
            healed_s = time.monotonic()
        gap = f"{gap_s:.1f} s" if fault.bounded else "no bound"
        print(f"{healed_s - began_s:7.1f} s{gap:>13}", end="", flush=True)
        gaps_s.append(gap_s)
        if gap_s > bound_s:
            yield Anomaly("no service by name", f"for {gap} during {name}")
        workload.wait_for_service()
        print(f"{time.monotonic() - healed_s:9.1f} s", flush=True)
    print(f"longest gap by name: {max(gaps_s):.1f} s, of at most {GAP_MAX_S:g} s")


def _wait_for_service_by_name(
    workload: Workload, broken_ns: int, bound_s: float
) -> float:
    """Wait until the clients of the name are served, or one has waited for longer than
    the bound. Returns their longest gap since ``broken_ns``."""
    clients, since_ns = workload.by_name, time.monotonic_ns()

    def gap_s() -> float:
        now_ns = time.monotonic_ns()
        return max(longest_gap_s(client, broken_ns, now_ns) for client in clients)

    wait("the bound", lambda: are_served(clients, since_ns) or gap_s() > bound_s)
    return gap_s()


def _print_counts(operations: Sequence[Operation], notes: Sequence[TaskNote]) -> None:
    outcomes = Counter(each.outcome for each in operations)
    errors = Counter(e.reply[:60] for e in operations if e.reply and not e.is_ok)
    runs = Counter(note.number for note in notes if note.kind == "run")
    print(f"operations: {len(operations)}, {dict(outcomes)}")
    print(f"error replies: {dict(errors)}")
    print(f"tasks: {len(runs)}, and {runs.total() - len(runs)} repeated runs")


def _save(operations: Sequence[Operation], path: Path) -> None:
    path.write_text("".join(f"{operation}\n" for operation in operations))
