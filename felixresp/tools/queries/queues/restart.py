"""Redrive dead letters from the start, without their steps, results and children.

The children go first, while the steps still name them. The rest is one transaction with
the redrive. So a job that an interruption leaves behind is a dead letter with all its
steps, and the command can be repeated.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from secrets import token_hex
from typing import Any, NamedTuple

from felixresp.client.cancelling import Place, cancel_children, read_jobs
from felixresp.client.round_trips import (
    Command,
    RoundTrips,
    fields_of,
    in_transaction,
)
from felixresp.client.step_format import (
    OVERRIDE,
    child_places,
    join_key,
    joins,
    keep,
    steps_key,
)
from felixresp.job_format import GROUP, job_id_of, result_key
from felixresp.tools.queries.text_replies import as_text

_BATCH = 50  # Jobs in one transaction.
# A task without steps never deletes its hash, so a hash that a redrive creates expires.
# The server keeps the hash while the job waits.
_NEW_HASH_MS = 60_000


class _DeadJob(NamedTuple):
    stream: str
    entry_id: str
    job_id: str
    steps: dict[str, str]

    @property
    def steps_key(self) -> str:
        return steps_key(self.stream, self.job_id)

    @property
    def hashes(self) -> list[str]:
        names = sorted(joins(self.steps))
        outcomes = (join_key(self.stream, self.job_id, name) for name in names)
        return [self.steps_key, *outcomes]

    @property
    def place(self) -> Place:
        return self.stream, self.entry_id

    @property
    def children(self) -> frozenset[Place]:
        return frozenset(
            place
            for name in joins(self.steps)
            for place in child_places(self.steps, name)
        )

    def restart_commands(self) -> Iterator[Command]:
        hashes = self.hashes
        yield "XDLQ", "REDRIVE", self.stream, GROUP, self.entry_id
        # Read the hashes before deleting them, so that _restore_steps() can write them
        # back if REDRIVE finds the job no longer dead. Else its steps would be lost.
        yield from (("HGETALL", key) for key in hashes)
        yield "DEL", *hashes, result_key(self.stream, self.job_id)
        # The token gives the new run's children new IDs. It also tells the worker that
        # an old job has not lost its steps by accident.
        key = self.steps_key
        yield from add_field(key, self.entry_id, "restart", token_hex(8))
        if override := self.steps.get(OVERRIDE):
            yield "HSETNX", key, OVERRIDE, override


def add_field(key: str, entry_id: str, field: str, text: str) -> Iterator[Command]:
    """Yield the commands that add a field to a job's steps, which may be missing."""
    yield "HSETNX", key, field, text
    yield "HSETNX", key, "entry", entry_id
    yield from keep(key, _NEW_HASH_MS)


class Restart:
    """Redrives dead letters from the start.

    Call ``prepare()`` for all selected jobs before ``redrive()`` for any: a child that
    is selected with its parent must not run. Both raise ReplyError.
    """

    def __init__(self) -> None:
        self.busy = 0  # Jobs that stay dead: a child's code is still running.
        self._busy: set[Place] = set()
        # For each job whose children have all ended, the hash() of the set of children.
        self._cancelled_children: dict[Place, int] = {}

    def prepare(self, key: bytes, ids: Sequence[bytes]) -> RoundTrips[None]:
        """Cancel or discard the children of the dead letters among these entries."""
        for start in range(0, len(ids), _BATCH):
            for job in (yield from _read_dead(key, ids[start : start + _BATCH])):
                places = job.children
                # While a child's code still runs, the job stays dead: the child's
                # report could be taken for that of the new child which replaces it.
                if (yield from cancel_children(list(places))):
                    self._busy.add(job.place)
                else:
                    self._cancelled_children[job.place] = hash(places)

    def redrive(self, key: bytes, ids: Sequence[bytes]) -> RoundTrips[int]:
        """Restart the dead letters among these entries, and return their number."""
        done = 0
        for start in range(0, len(ids), _BATCH):
            dead = yield from _read_dead(key, ids[start : start + _BATCH])
            self.busy += sum(job.place in self._busy for job in dead)
            # Restart only jobs whose children prepare() has ended. A job that has run
            # again since then has other children now.
            jobs = [
                job
                for job in dead
                if self._cancelled_children.get(job.place) == hash(job.children)
            ]
            if jobs:
                done += yield from _restart(jobs)

        return done


def _read_dead(key: bytes, ids: Sequence[bytes]) -> RoundTrips[list[_DeadJob]]:
    """Read the dead letters among these entries, each with the steps that it has."""
    stream = as_text(key)
    found = yield from read_jobs([(stream, as_text(id_)) for id_ in ids])
    job_ids = {
        job["id"]: job_id_of(job["id"], fields_of(job["fields"]))
        for job in found
        if job.get("state") == "dead"
    }
    if not job_ids:
        return []

    replies = yield from in_transaction(
        *(("HGETALL", steps_key(stream, job_id)) for job_id in job_ids.values()),
        *(("XJOB", "GET", stream, GROUP, entry_id) for entry_id in job_ids),
    )

    rows = zip(job_ids.items(), replies, replies[len(job_ids) :], strict=False)
    return [
        _DeadJob(stream, entry_id, job_id, fields_of(steps))
        for (entry_id, job_id), steps, job in rows
        if fields_of(job).get("state") == "dead"
    ]


def _restart(jobs: Sequence[_DeadJob]) -> RoundTrips[int]:
    parts = [list(job.restart_commands()) for job in jobs]
    commands = (command for part in parts for command in part)
    replies = iter((yield from in_transaction(*commands)))
    done = 0
    for job, part in zip(jobs, parts, strict=True):
        was_dead, *contents = islice(replies, len(part))
        if was_dead:
            done += 1
        else:
            yield from _restore_steps(job, contents)
    return done


def _restore_steps(job: _DeadJob, contents: Sequence[Any]) -> RoundTrips[None]:
    """Put back the steps of a job that somebody else has redriven since the last round
    trip. WATCH would prevent that, but the documented users lack the permission."""
    writes: list[Command] = [("HDEL", job.steps_key, "restart")]
    for key, words in zip(job.hashes, contents, strict=False):
        writes += (("HSETNX", key, *pair) for pair in fields_of(words).items())
        writes += keep(key)
    yield from in_transaction(*writes)
