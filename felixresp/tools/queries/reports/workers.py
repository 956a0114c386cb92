"""The workers of all queues: the requests and replies of XWORKERS.

Through a router a worker has a row for each shard, and these become one.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from math import inf
from typing import Any

from felixresp.client.reply_maps import named, read_map
from felixresp.tools.queries.connection import Request
from felixresp.tools.queries.jobs import Fields

LIST: Request = "XWORKERS", "LIST"
QUEUES_MAX = 100  # The server's limit: a list this long may be incomplete.
JOBS_MAX = 1000
_NAMES_MAX = 100


@dataclass(frozen=True, slots=True)
class RunningJob:
    key: bytes = b""
    group: bytes = b""
    id: bytes = b""
    attempts: int = 0
    since: int = 0
    fields: Fields = ()
    allowed: Sequence[str] = ()
    state: str = "running"  # "running" or "cancelling".


@dataclass(frozen=True, slots=True)
class Worker:
    name: bytes = b""
    connected: int = 0
    last_poll: int = 0
    running: int = 0
    queues: Sequence[bytes] = ()
    jobs: Sequence[RunningJob] = ()  # The longest-running first.


@dataclass(frozen=True, slots=True)
class Roster:
    names: Sequence[bytes]  # By their longest-running job, and then by name.
    busy: int
    running: int
    omitted: int
    shards_down: int
    now: int


def read_roster(reply: Any, text: bytes = b"") -> Roster:
    """Read the roster of the workers with ``text`` in their name."""
    found = named(reply)
    since = dict[bytes, float]()
    running = 0
    for name, count, since_ms in found["workers"]:
        if text in name:
            since[name] = min(since.get(name, inf), since_ms if count else inf)
            running += count

    names = sorted(since, key=lambda name: (since[name], name))
    busy = sum(ms != inf for ms in since.values())
    return Roster(
        names, busy, running, found["omitted"], found["shards-down"], found["now"]
    )


def narrow_roster(roster: Roster, workers: Sequence[Worker]) -> Roster:
    """Return the roster of only these workers, with their figures."""
    return replace(
        roster,
        names=[worker.name for worker in workers],
        busy=sum(worker.running > 0 for worker in workers),
        running=sum(worker.running for worker in workers),
    )


def worker_requests(
    names: Sequence[bytes], jobs: int, queue: bytes | None = None
) -> list[Request]:
    step = min(JOBS_MAX // jobs, _NAMES_MAX)
    starts = range(0, len(names), step)
    only = () if queue is None else ("QUEUE", queue)
    return [("XWORKERS", "GET", *only, jobs, *names[at : at + step]) for at in starts]


def read_workers(replies: Iterable[Any], jobs: int) -> list[Worker]:
    """Merge the replies of XWORKERS GET into one row for each worker.

    They are in the roster's order, by what they are running now.
    """
    found: dict[bytes, Worker] = {}
    for row in (row for reply in replies for row in named(reply)["workers"]):
        new = read_map(Worker, row)
        old = found.get(new.name, Worker())
        found[new.name] = replace(
            new,
            connected=max(old.connected, new.connected),
            last_poll=max(old.last_poll, new.last_poll),
            running=old.running + new.running,
            queues=sorted({*old.queues, *new.queues}),
            jobs=sorted((*old.jobs, *new.jobs), key=lambda job: job.since)[:jobs],
        )

    return sorted(
        found.values(),
        key=lambda worker: (worker.jobs[0].since if worker.jobs else inf, worker.name),
    )
