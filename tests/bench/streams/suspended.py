"""What suspended jobs cost the server: at rest, and in the requests on other jobs."""

from __future__ import annotations

import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from tests.bench.harness.process import wait_until_quiet
from tests.bench.harness.requests import call_all
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

_HOUR_MS = 3_600_000
_BATCH = 100
_SETTINGS = "key-field", "key", "priority-field", "priority"  # As for tasks.
_REPORTS = (
    "XJOB SCAN {} g RUNNING 0",
    "XJOB SCAN {} g RETRYING 0",
    "XJOB SCAN {} g WAITING 0",
    "XOVERVIEW MATCH {}",
    "XGROUP DESCRIBE {} g",
    "XGROUP RETRIES {} g",
    "XEXPLAIN {} g",
)


def measure(jobs: int, rounds: int, seconds: float) -> Iterator[str]:
    """Lines to print."""
    with (
        tempfile.TemporaryDirectory() as name,
        ServerProcess.start(Path(name)) as server,
        Wire(server.port) as wire,
    ):
        _fill(wire, "none", 0)
        _fill(wire, "many", jobs)
        wait_until_quiet(server)
        before_s = server.cpu_s
        time.sleep(seconds)
        use = (server.cpu_s - before_s) / seconds
        yield f"{jobs:,} suspended jobs at rest: {use:.2%} of a core"
        yield "the server's CPU in microseconds, without and with them:"
        for line in (*_REPORTS, "XADD, XPOLL, XACK"):
            costs = []
            for key in ("none", "many"):
                before_s = server.cpu_s
                if line in _REPORTS:
                    call_all(wire, [tuple(line.format(key).split())] * rounds)
                else:
                    _work(wire, key, rounds)
                costs.append((server.cpu_s - before_s) / rounds * 1e6)
            yield f"{line.format('KEY'):28} {costs[0]:8.0f} {costs[1]:8.0f}"


def _fill(wire: Wire, key: str, jobs: int) -> None:
    """The suspended jobs, and behind them one that is retrying and one that runs."""
    setup = [
        ("XGROUP", "CREATE", key, "g", "0", "MKSTREAM"),
        ("XGROUP", "CONFIG", "SET", key, "g", *_SETTINGS),
        ("XCFGSET", key, "RETENTION", "QUEUE"),
    ]
    call_all(wire, setup)
    for start in range(0, jobs, _BATCH):
        ids = [f"1-{number}" for number in range(start, min(start + _BATCH, jobs))]
        nack = "SILENT", "IDS", len(ids), *ids, "DELAY", _HOUR_MS, "SUSPEND"
        poll = "XPOLL", key, "g", "c", "COUNT", _BATCH
        adds = [("XADD", key, id_, "f", "v") for id_ in ids]
        call_all(wire, [*adds, poll, ("XNACK", key, "g", *nack)])
    others = [
        *(("XADD", key, id_, "f", "v") for id_ in ("2-0", "2-1")),
        ("XPOLL", key, "g", "c", "COUNT", 2, "VISIBILITY", _HOUR_MS),
        ("XNACK", key, "g", "FAIL", "IDS", 1, "2-0", "DELAY", _HOUR_MS),
    ]
    call_all(wire, others)


def _work(wire: Wire, key: str, jobs: int) -> None:
    for id_ in (f"3-{number}" for number in range(jobs)):
        add, poll = ("XADD", key, id_, "f", "v"), ("XPOLL", key, "g", "c")
        call_all(wire, [add, poll, ("XACK", key, "g", id_)])
