"""Celery through each event in each pool, on felixresp:// and on a real Redis.

    python -m tests.celery.events [--events failover ...] [--pools gevent ...]

A worker runs the first task of a chain of two, which has an errback, and three other
tasks are behind it. The table has their starts and final states. felixresp runs with
configure(app), and Redis with Celery's defaults: there, unacked tasks would return
after an hour. The run fails if felixresp is not as expected, or is worse than Redis.
"""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from itertools import product
from multiprocessing import get_context
from pathlib import Path

from tests.celery.events.cell import POOLS
from tests.celery.events.table import EVENTS, SECONDS, run_on_both
from tests.support.needs import REFERENCE_REDIS, missing

_ROW = "{:14} {:8} {:10} {:10} {:10} {:32} {:>8} {:>7}  {}"
_HEADINGS = "event", "pool", "broker", "first", "second", "others", "errbacks"


def _options():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--events", nargs="+", choices=EVENTS, default=list(EVENTS))
    parser.add_argument("--pools", nargs="+", choices=POOLS, default=POOLS)
    parser.add_argument("--jobs", type=int, default=2, help="cells to run at once")
    parser.add_argument(
        "--seconds",
        type=float,
        default=SECONDS,
        help="how long the task runs after the event (default: %(default)s)",
    )
    return parser.parse_args()


def _print_row(labels, outcome, notes=()):
    tasks = str(outcome.first), str(outcome.second), ", ".join(map(str, outcome.others))
    if outcome.worker_quit:
        notes = *notes, "the worker quit"
    if outcome.stuck_at:
        notes = *notes, f"stuck in {outcome.stuck_at}"
    counts = outcome.errbacks, outcome.unacked
    print(_ROW.format(*labels, *tasks, *counts, "; ".join(notes)).rstrip(), flush=True)


def _report(name, pool, ours, theirs):
    """Print a cell, and return whether it passed."""
    expected = EVENTS[name].expected
    faults = ["NOT AS EXPECTED"] if ours != expected else []
    if ours.is_worse_than(theirs):
        faults.append("WORSE THAN REDIS")
    _print_row((name, pool, "felixresp"), ours, faults)
    if ours != expected:
        _print_row(("", "", "expected"), expected)
    _print_row(("", "", "Redis"), theirs)
    return not faults


def main():
    options = _options()
    needs_standby = any(EVENTS[name].needs_standby for name in options.events)
    if reason := missing(REFERENCE_REDIS, *(["initdb"] if needs_standby else [])):
        return reason
    cells = list(dict.fromkeys(product(options.events, options.pools)))
    home = Path(tempfile.mkdtemp(prefix="celery-events-"))
    print(_ROW.format(*_HEADINGS, "unacked", "").rstrip())
    passed = 0
    # Not threads: kombu's pools of connections are global.
    with ProcessPoolExecutor(options.jobs, get_context("spawn")) as processes:
        run = partial(run_on_both, home, options.seconds)
        results = processes.map(run, cells)
        for cell, outcomes in zip(cells, results, strict=True):
            passed += _report(*cell, *outcomes)
    print(f"{passed} of {len(cells)} cells passed")
    if passed < len(cells):
        return f"The workers' logs are in {home}"
    shutil.rmtree(home)
    return 0


if __name__ == "__main__":
    sys.exit(main())
