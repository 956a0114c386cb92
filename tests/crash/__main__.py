"""``python -m tests.crash RUN``: what crashes leave. ``--help`` lists the runs."""

from __future__ import annotations

import argparse
import sys

from tests.crash import damages, kill, load, worker_killed
from tests.crash.failover import gap, owners, primary
from tests.crash.faults import run as faults
from tests.crash.frameworks import full_memory
from tests.crash.frameworks import run as frameworks
from tests.crash.groups import verbs
from tests.crash.outbox import run as outbox
from tests.crash.partitions import run as partitions
from tests.crash.power_cut import run as power_cut
from tests.crash.report import Report
from tests.crash.scheduling import run as scheduling
from tests.crash.shards import run as shards
from tests.crash.tasks import run as tasks
from tests.shards.grow import run as grow
from tests.support.postgresql import Pair


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.crash", description=__doc__)
    runs = parser.add_subparsers(dest="run", required=True)
    killed = runs.add_parser("kill", help="kill the server under load")
    killed.add_argument("--kills", type=int, default=50)
    killed.add_argument("--producers", type=int, default=4)
    killed.add_argument("--workers", type=int, default=4)
    killed.add_argument("--seed", type=int, default=0)
    killed.add_argument("--store", help="a URL, instead of a directory")
    owned = runs.add_parser("owners", help="end the owner of several servers' data")
    owned.add_argument("--kills", type=int, default=100)
    owned.add_argument("--pauses", type=int, default=50)
    owned.add_argument("--stops", type=int, default=10)
    owned.add_argument(
        "--outages", type=int, default=3, help="of PostgreSQL, 10 s each"
    )
    owned.add_argument("--seed", type=int, default=0)
    stored = runs.add_parser("primary", help="crash PostgreSQL, promote its standby")
    stored.add_argument("--crashes", type=int, default=20)
    stored.add_argument("--promotions", type=int, default=5)
    stored.add_argument("--seed", type=int, default=0)
    runs.add_parser("worker", help="kill a worker that holds 100 entries")
    used = runs.add_parser("verbs", help="kill it while every verb is in use")
    used.add_argument("--minutes", type=float, default=10)
    used.add_argument("--seed", type=int, default=0)
    damaged = runs.add_parser("damages", help="lose, cut or swap each file of the data")
    damaged.add_argument("--kills", type=int, default=5)
    damaged.add_argument("--seed", type=int, default=0)
    later = runs.add_parser("schedule", help="kill it while entries come due")
    later.add_argument("--kills", type=int, default=50)
    later.add_argument("--failovers", type=int, default=20)
    later.add_argument("--seed", type=int, default=0)
    gap.add_options(runs.add_parser("gap", help="time a failover with much data"))
    faults.add_options(
        runs.add_parser("faults", help="inject a fault at every message to PostgreSQL")
    )
    frameworks.add_options(
        runs.add_parser("frameworks", help="fail over under Celery, RQ and others")
    )
    full_memory.add_options(runs.add_parser("memory", help="fill it under frameworks"))
    tasks.add_options(runs.add_parser("tasks", help="kill task workers and the server"))
    outbox.add_options(runs.add_parser("outbox", help="kill relays and databases"))
    grow.add_options(runs.add_parser("grow", help="split into 8 shards under load"))
    shards.add_options(runs.add_parser("shards", help="kill whole nodes with shards"))
    power_cut.add_options(runs.add_parser("power", help="simulate power cuts"))
    partitions.add_options(
        runs.add_parser("partitions", help="break the network between nine hosts")
    )
    return parser


def main() -> int:
    options = _parser().parse_args()
    mains = {
        "faults": faults.main,
        "frameworks": frameworks.main,
        "gap": gap.main,
        "grow": grow.main,
        "memory": full_memory.main,
        "outbox": outbox.main,
        "partitions": partitions.main,
        "power": power_cut.main,
        "schedule": _schedule,
        "tasks": tasks.main,
        "shards": shards.main,
    }
    if options.run in mains:
        return mains[options.run](options)
    if options.run == "worker":
        print("\n".join(worker_killed.run().lines()))
        return 0
    if options.run == "damages":
        found = [
            damages.run(options.kills, options.seed, stopped=stopped)
            for stopped in (False, True)
        ]
        print("\n".join(line for damage in found for line in damage.lines()))
        return 1 if any(damage.violations for damage in found) else 0
    if options.run == "verbs":
        outcome = verbs.run(60 * options.minutes, options.seed)
        print("\n".join(outcome.lines()))
        return 1 if outcome.verdict.broken else 0
    try:
        report = _under_load(options)
    except load.Broken as broken:
        print(f"violation: {broken}")
        return 1
    print("\n".join(report.lines()))
    return 1 if report.violations else 0


def _schedule(options: argparse.Namespace) -> int:
    outcomes = [scheduling.on_one_server(options.kills, options.seed)]
    with Pair() as pair:
        outcomes += [
            scheduling.with_failover(pair.url, options.failovers, options.seed)
        ]
    print("\n".join(line for outcome in outcomes for line in outcome.lines()))
    return 1 if any(outcome.violations() for outcome in outcomes) else 0


def _under_load(options: argparse.Namespace) -> Report:
    """Raises Broken."""
    seed = options.seed
    if options.run == "owners":
        ends = options.kills, options.pauses, options.stops
        return owners.run(*ends, options.outages, seed)
    if options.run == "primary":
        return primary.run(options.crashes, options.promotions, seed)
    store = [f"--store={options.store}"] if options.store else []
    return kill.run(options.kills, options.producers, options.workers, seed, store)


if __name__ == "__main__":
    sys.exit(main())
