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


def send_reports(reports: Sequence[Report]) -> RoundTrips[None]:
    """Their parents are in one stream."""
    stream = reports[0].parent.stream
    joins: dict[tuple[str, str, int], list[str | int]] = {}  # With their successes.
    commands: list[Command] = []
    for parent, record in reports:
        successes = joins.setdefault((parent.job_id, parent.step, parent.size), [])
        if is_error(record):  # It must not replace the success of another run.
            key = join_key(stream, parent.job_id, parent.step)
            commands.append(("HSETNX", key, parent.position, record))
        else:
            successes += parent.position, record
    reads: list[Command] = []
    for (job_id, step, _), successes in joins.items():
        key = join_key(stream, job_id, step)
        commands += [("HSET", key, *successes)] if successes else []
        commands.append(("PEXPIRE", key, KEEP_MS))
        state = "HMGET", steps_key(stream, job_id), "entry", f"step:{step}"
        reads += ("HLEN", key), state
    replies = iter((yield from in_transaction(*commands, *reads))[len(commands) :])
    for job_id, step, size in joins:
        ended, (entry_id, stored) = next(replies), next(replies)
        if not entry_id or has_succeeded(stored):
            yield from ask(("DEL", join_key(stream, job_id, step)))
        elif stored is None and ended >= size:  # Not after a handled ChildFailed.
            yield from _wake_parent(stream, job_id, step, size, entry_id)


def _wake_parent(
    stream: str, job_id: str, step: str, size: int, entry_id: str
) -> RoundTrips[None]:
    key = steps_key(stream, job_id)
    *_, ended, has_failed, is_unfinished = yield from in_transaction(
        ("HINCRBY", key, "wakes", 1),
        *keep(key),
        ("HLEN", join_key(stream, job_id, step)),
        ("HEXISTS", key, f"failed:{step}"),
        ("HEXISTS", key, "entry"),
    )
    if not is_unfinished:  # The counter has made a new hash.
        yield from ask(("HDEL", key, "wakes"))
    elif ended >= size:  # Or else the parent has come first.
        command = ("XDLQ", "REDRIVE") if has_failed else ("XJOB", "RUN")
        yield from _wake((*command, stream, GROUP, entry_id))


def wake_parents(parents: Iterable[Parent]) -> RoundTrips[None]:
    """Make the parents of cancelled jobs look at their children now, as far as the user
    may: they look within an hour anyway. A producer may not send a report."""
    joins = [(p.stream, steps_key(p.stream, p.job_id), p.step) for p in parents]
    entries = yield [("HGET", key, "entry") for _, key, _ in joins]
    ends = yield [("HEXISTS", key, f"step:{step}") for _, key, step in joins]
    commands: list[Command] = []
    for (stream, key, _), entry_id, has_ended in zip(joins, entries, ends, strict=True):
        if isinstance(entry_id, str) and not has_ended:
            commands += ("HINCRBY", key, "wakes", 1), *keep(key)
            commands.append(("XJOB", "RUN", stream, GROUP, entry_id))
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
        looks = [("HEXISTS", steps_key(one, job_id), "entry") for one in streams]
        found = zip(streams, (yield from ask(*looks)), strict=True)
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
        (
            *_,
            stored,
            entry_id,
            is_awaited,
            has_begun,
            has_ended,
        ) = yield from in_transaction(
            *(("HSETNX", key, field, text) for field in tried),
            ("HINCRBY", key, "wakes", 1),
            *keep(key, keep_ms),
            ("HGET", key, tried[-1]),
            ("HGET", key, "entry"),
            ("HEXISTS", key, f"awaited:{name}"),
            ("HEXISTS", key, f"began:{name}"),
            ("HEXISTS", key, f"step:{name}"),
        )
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
