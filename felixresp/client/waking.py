"""End the wait of a suspended job: with its children's outcomes, or with a signal.

A job is suspended only if its counter ``wakes`` has not changed during its run. So a
sender first increments the counter, and then sends XJOB RUN. In the other order, the
job could be suspended between the two, and miss the wake-up. All of this may be
repeated, and no transaction spans two slots.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from felixresp.client.round_trips import (
    Command,
    RoundTrips,
    ask,
    in_transaction,
    raise_first_error,
)
from felixresp.client.step_format import (
    KEEP_MS,
    Parent,
    has_succeeded,
    is_error,
    join_key,
    keep,
    signal_fields,
    steps_key,
)
from felixresp.job_format import GROUP, result_key, status_of


class Report(NamedTuple):
    """A child's outcome, which must be sent before the child is acked or dead-lettered.

    In the other order, after a crash in between, the parent would notice only at its
    next check, up to an hour later. If the child has no stored result by then, even a
    success would count as a failure.
    """

    parent: Parent
    record: str


class _Join(NamedTuple):
    """A step of a parent that waits for children."""

    stream: str
    job_id: str
    step: str
    size: int

    @property
    def parent_key(self) -> str:
        return steps_key(self.stream, self.job_id)

    @property
    def outcomes_key(self) -> str:
        return join_key(self.stream, self.job_id, self.step)


def send_reports(reports: Sequence[Report]) -> RoundTrips[None]:
    """Store the children's outcomes, and wake each parent whose join is complete.

    All the parents must be in one stream.
    """
    stream = reports[0].parent.stream
    joins: dict[_Join, list[str | int]] = {}  # The positions and records of successes.
    writes: list[Command] = []
    for parent, record in reports:
        join = _Join(stream, parent.job_id, parent.step, parent.size)
        successes = joins.setdefault(join, [])
        if is_error(record):  # An error must not replace the success of another run.
            writes.append(("HSETNX", join.outcomes_key, parent.position, record))
        else:
            successes += parent.position, record

    reads: list[Command] = []
    for join, successes in joins.items():
        key = join.outcomes_key
        if successes:
            writes.append(("HSET", key, *successes))
        writes.append(("PEXPIRE", key, KEEP_MS))
        reads.append(("HLEN", key))
        reads.append(("HMGET", join.parent_key, "entry", f"step:{join.step}"))
    replies = yield from in_transaction(*writes, *reads)

    read_replies = iter(replies[len(writes) :])
    for join in joins:
        received = next(read_replies)
        entry_id, step_record = next(read_replies)
        # The parent has finished or is past this join, so nobody reads the outcomes.
        if not entry_id or has_succeeded(step_record):
            yield from ask(("DEL", join.outcomes_key))
        elif step_record is None and received >= join.size:
            # All outcomes are in, and the join has not ended. One that has ended in a
            # handled ChildFailed keeps its outcomes, but wakes nobody.
            yield from _wake_parent(join, entry_id)


def _wake_parent(join: _Join, entry_id: str) -> RoundTrips[None]:
    key = join.parent_key
    *_, received, has_failed, is_unfinished = yield from in_transaction(
        ("HINCRBY", key, "wakes", 1),
        *keep(key),
        ("HLEN", join.outcomes_key),
        ("HEXISTS", key, f"failed:{join.step}"),
        ("HEXISTS", key, "entry"),
    )

    # If the parent has finished meanwhile, HINCRBY has created its hash again.
    if not is_unfinished:
        yield from ask(("HDEL", key, "wakes"))
    elif received >= join.size:
        # With fewer outcomes, the parent would have run meanwhile, and have ended the
        # join or discarded its failures.
        if has_failed:
            yield from _wake(("XDLQ", "REDRIVE", join.stream, GROUP, entry_id))
        else:
            yield from _wake(("XJOB", "RUN", join.stream, GROUP, entry_id))


def wake_parents(parents: Iterable[Parent]) -> RoundTrips[None]:
    """Wake the parents of cancelled jobs, so that they check their children now.

    No report is sent, since a producer may lack the permission. Errors are ignored: a
    parent checks its children within an hour anyway.
    """
    joins = [
        _Join(parent.stream, parent.job_id, parent.step, parent.size)
        for parent in parents
    ]
    entries = yield [("HGET", join.parent_key, "entry") for join in joins]
    ended = yield [("HEXISTS", join.parent_key, f"step:{join.step}") for join in joins]

    commands: list[Command] = []
    for join, entry_id, has_ended in zip(joins, entries, ended, strict=True):
        if isinstance(entry_id, str) and not has_ended:
            commands.append(("HINCRBY", join.parent_key, "wakes", 1))
            commands += keep(join.parent_key)
            commands.append(("XJOB", "RUN", join.stream, GROUP, entry_id))
    yield commands


def send_signal(
    streams: Sequence[str], job_id: str, name: str, text: str, keep_ms: int = KEEP_MS
) -> RoundTrips[bool]:
    """Store a signal for an unfinished job in any of these streams, and wake the job.
    Return False if it has no room for another value of that name."""
    results = yield from ask(*(("GET", result_key(one, job_id)) for one in streams))
    if any(result and status_of(result) != "FAILED" for result in results):
        return True

    # Store the signal where the job has begun. If it has not, store it everywhere.
    if len(streams) > 1:
        checks = [("HEXISTS", steps_key(one, job_id), "entry") for one in streams]
        found = zip(streams, (yield from ask(*checks)), strict=True)
        streams = [one for one, has_begun in found if has_begun] or streams

    has_room = True
    for stream in streams:
        key = steps_key(stream, job_id)
        if not (yield from _add_signal(stream, key, name, text, keep_ms)):
            has_room = False
    return has_room


def _add_signal(
    stream: str, key: str, name: str, text: str, keep_ms: int
) -> RoundTrips[bool]:
    """Store the value in the signal's first free field, and wake the job if it waits.

    Earlier values are not replaced. They may have the wrong type, and then the job
    needs this one. Return False if all fields are taken.
    """
    fields = signal_fields(name)
    tried = fields[:1]
    for _ in fields:  # Another sender may take the free field first.
        replies = yield from in_transaction(
            *(("HSETNX", key, field, text) for field in tried),
            ("HINCRBY", key, "wakes", 1),
            *keep(key, keep_ms),
            ("HGET", key, tried[-1]),
            ("HGET", key, "entry"),
            ("HEXISTS", key, f"awaited:{name}"),
            ("HEXISTS", key, f"began:{name}"),
            ("HEXISTS", key, f"step:{name}"),
        )
        *_, stored, entry_id, is_awaited, has_begun, has_ended = replies
        if entry_id and (is_awaited or (has_begun and not has_ended)):
            yield from _wake(("XJOB", "RUN", stream, GROUP, entry_id))

        if stored == text:
            return True

        texts = yield from ask(*(("HGET", key, field) for field in fields))
        if text in texts:
            return True
        if None not in texts:
            break
        # Try the first field again too. If the job has just freed it, a later signal
        # could take it and overtake this one.
        tried = [fields[0], fields[texts.index(None)]]
    return False


def _wake(command: Command) -> RoundTrips[None]:
    raise_first_error((yield [command]), ignored=("NOGROUP",))
