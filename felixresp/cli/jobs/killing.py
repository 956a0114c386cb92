"""Wait for the end of a killed job's code, or say what delays it."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress

from felixresp.cli.output.table import Column
from felixresp.cli.output.terminal import Terminal
from felixresp.client.cancelling import Place
from felixresp.client.errors import ReplyError
from felixresp.client.reply_maps import named
from felixresp.clock import SystemClock
from felixresp.job_format import GROUP
from felixresp.text.escaping import printable
from felixresp.text.formatting import age, number
from felixresp.tools.display.hints import hint
from felixresp.tools.display.jobs import KILL_DELAY, content, not_killed
from felixresp.tools.queries.changing import JobChange
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.jobs import Job
from felixresp.tools.queries.reports.workers import (
    JOBS_MAX,
    read_workers,
    worker_requests,
)
from felixresp.tools.queries.text_replies import as_bytes

WAIT_MS = 10_000
_POLL_S = 0.2
_WORKERS_SHOWN, _JOBS_SHOWN = 3, 10
_COLUMNS = (
    Column("Queue", is_name=True),
    Column("Entry"),
    Column("State", is_name=True),
    Column("For"),
    Column("Job", is_name=True),
)


def wait_for_kill(server: Client, change: JobChange) -> int:
    """Wait until the killed code has ended, or say why not. Return the exit status."""
    sys.stdout.flush()
    for error in set(change.kill_refusals):
        print(not_killed(printable(error.encode()) if error else ""), file=sys.stderr)
    clock = SystemClock()
    deadline_ms = clock.now_ms() + WAIT_MS
    while jobs := server.run(change.still_running()):
        if clock.now_ms() > deadline_ms:
            print(*_still_running_lines(server, jobs), sep="\n", file=sys.stderr)
            return 1
        clock.sleep(_POLL_S)
    return 1 if change.kill_refusals else 0


def kill_hints(children: Sequence[Place]) -> Iterator[str]:
    """Say how to kill each running child of a cancelled job. The parent no longer knows
    its children, so killing it would not reach them."""
    yield "Its running children were cancelled too. To end their code now:"
    for stream, entry_id in children[:_JOBS_SHOWN]:
        names = map(as_bytes, (stream, GROUP, entry_id))
        yield f"  {hint('jobs cancel', *names, kill=True)}"
    if len(children) > _JOBS_SHOWN:
        yield f"and {number(len(children) - _JOBS_SHOWN)} more: {hint('workers')}"


def _still_running_lines(server: Client, killed: Sequence[Job]) -> Iterator[str]:
    yield "Its code has not ended yet. The request stays in force."
    for name in sorted({job.consumer for job in killed})[:_WORKERS_SHOWN]:
        with suppress(ReplyError):  # The user may not list workers.
            yield from _worker_delay_lines(server, name, killed)
    yield "Restarting the worker ends it too, and gives its other jobs back."
    yield f"See what still runs: {hint('workers')}"


def _worker_delay_lines(
    server: Client, name: bytes, killed: Sequence[Job]
) -> Iterator[str]:
    """Explain the delay on one worker. The server knows its jobs, not its processes."""
    (request,) = worker_requests([name], JOBS_MAX)
    reply = server.ask(*request)
    workers, now = read_workers([reply], JOBS_MAX), named(reply)["now"]
    if not (workers and workers[0].connected):
        yield f"{printable(name)} is not connected, and learns of it when it is back."
        return

    own = {(job.key, job.id) for job in killed}
    rows = [
        (
            printable(job.key),
            printable(job.id),
            job.state,
            age(now - job.since),
            content(job.fields),
        )
        for job in workers[0].jobs
        if (job.key, job.id) not in own
    ]
    if not rows:
        yield f"{printable(name)} runs no other job, so it may be stuck: see its log."
        return

    yield KILL_DELAY
    yield f"These jobs of {printable(name)} may share it. Wait, or kill them too:"
    yield from Terminal().table(_COLUMNS, rows[:_JOBS_SHOWN])
    if len(rows) > _JOBS_SHOWN:
        yield f"and {number(len(rows) - _JOBS_SHOWN)} more"
