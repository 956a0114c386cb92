"""End the wait of a suspended job: with its children's outcomes, or with a signal.

A job is suspended only if its counter ``wakes`` is what it read at its start. So
whoever raises the counter, and then sends XJOB RUN, cannot be missed. All of this may
be repeated, and no transaction spans two slots.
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
    """A child's outcome. It must reach the parent before the child is settled."""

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
    joins: dict[_Join, list[str | int]] = {}  # With their successes.
    writes: list[Command] = []
    for parent, record in reports:
        join = _Join(stream, parent.job_id, parent.step, parent.size)
        successes = joins.setdefault(join, [])
        if is_error(record):  # It must not replace the success of another run.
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
        if not entry_id or has_succeeded(step_record):
            yield from ask(("DEL", join.outcomes_key))
        elif (
            step_record is None and received >= join.size
        ):  # Not after a handled ChildFailed.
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
    if not is_unfinished:  # The counter has made a new hash.
        yield from ask(("HDEL", key, "wakes"))
    elif received >= join.size:  # Or else the parent has come first.
        if has_failed:
            yield from _wake(("XDLQ", "REDRIVE", join.stream, GROUP, entry_id))
        else:
            yield from _wake(("XJOB", "RUN", join.stream, GROUP, entry_id))


def wake_parents(parents: Iterable[Parent]) -> RoundTrips[None]:
    """Make the parents of cancelled jobs look at their children now, as far as the user
    may: they look within an hour anyway. A producer may not send a report."""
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
    """Store the value behind the earlier ones, which may not fit the wait's type."""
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
        # The first too: if the job frees it just now, no later signal may get ahead.
        tried = [fields[0], fields[texts.index(None)]]
    return False


def _wake(command: Command) -> RoundTrips[None]:
    raise_first_error((yield [command]), ignored=("NOGROUP",))
