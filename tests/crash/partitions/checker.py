"""Finds anomalies in a run's history. An unanswered request may take effect or not."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import accumulate, pairwise
from typing import NamedTuple

from tests.crash import history
from tests.crash.partitions.operations import VISIBILITY_MS, Operation, Stored, TaskNote

_CLOCK_ERROR_MS = 50  # A claim passes from one node's clock to another's.

ByKind = defaultdict[str, list[Operation]]


class Anomaly(NamedTuple):
    kind: str
    details: object


def check(
    operations: Sequence[Operation],
    stored: Mapping[str, Stored],
    notes: Sequence[TaskNote],
) -> Iterator[Anomaly]:
    for tag, keys in stored.items():
        by_kind: ByKind = defaultdict(list)
        for operation in operations:
            if operation.tag == tag:
                by_kind[operation.kind].append(operation)
        yield from _check_writes(by_kind, keys)
        yield from _check_counter(by_kind["incr"], by_kind["get"])
        for entry_id, job in _jobs(by_kind, keys).items():
            yield from _check_deliveries(entry_id, job)
            yield from _check_end(entry_id, job, keys)
    yield from _each("lost task", lost_tasks(notes))
    yield from _check_order(notes)


def lost_tasks(notes: Sequence[TaskNote]) -> set[int]:
    return _numbers(notes, "enqueue") - _numbers(notes, "run")


def _check_writes(by_kind: ByKind, keys: Stored) -> Iterator[Anomaly]:
    pushed = set(keys.pushed)
    for add in by_kind["add"]:
        if add.is_ok and keys.jobs.get(add.reply) != add.value:
            yield Anomaly("lost write", add)
    for push in by_kind["push"]:
        if push.is_ok and push.value not in pushed:
            yield Anomaly("lost write", push)
    for once in by_kind["once"]:
        if once.is_ok and keys.once.get(once.reply.split()[0]) != once.value:
            yield Anomaly("lost write", once)
    for kind, values in ("add", keys.jobs.values()), ("push", keys.pushed):
        sent = {write.value for write in by_kind[kind] if write.may_have_effect}
        yield from _each("write stored twice", _repeated(values))
        yield from _each("failed write stored", set(values) - sent)
    yield from _each("once stored twice", _repeated(keys.once.values()))


def _check_counter(
    increments: Sequence[Operation], reads: Sequence[Operation]
) -> Iterator[Anomaly]:
    """A reply shows at least what was answered before its request started, and at most
    the increments that were started before it returned."""
    answered = [each for each in (*increments, *reads) if each.is_ok]
    answered.sort(key=lambda each: each.returned_ns)
    values = [int(each.reply or 0) for each in answered]
    returned_ns = [each.returned_ns for each in answered]
    highest = list(accumulate(values, max, initial=0))  # Among the first N answers.
    started_ns = sorted(each.started_ns for each in increments if each.may_have_effect)
    for operation, value in zip(answered, values, strict=True):
        known = highest[bisect_left(returned_ns, operation.started_ns)]
        if value < known + (operation.kind == "incr"):
            yield Anomaly("stale read", (operation, f"after {known}"))
        if value > bisect_left(started_ns, operation.returned_ns):
            yield Anomaly("counted too often", operation)
    counted = [each.reply for each in increments if each.is_ok]
    yield from _each("one value for two INCR", _repeated(counted))


def _jobs(by_kind: ByKind, keys: Stored) -> Mapping[bytes, ByKind]:
    """For each entry its deliveries, and the requests that may have changed it."""
    jobs: dict[bytes, ByKind] = defaultdict(lambda: defaultdict(list))
    jobs.update({entry_id: defaultdict(list) for entry_id in keys.jobs})
    for delivery in by_kind["poll"] + by_kind["read"]:
        for entry_id, *_ in delivery.entries:
            jobs[entry_id]["delivery"].append(delivery)
    for change in by_kind["ack"] + by_kind["reject"] + by_kind["redrive"]:
        if change.may_have_effect:
            jobs[change.value][change.kind].append(change)
    return jobs


def _check_deliveries(entry_id: bytes, job: ByKind) -> Iterator[Anomaly]:
    polls = [
        history.Poll(each.started_ns, each.returned_ns, (entry_id,))
        for each in job["delivery"]
    ]
    acks = [history.Ack(entry_id, a.returned_ns, 1) for a in job["ack"] if a.is_ok]
    again = *history.delivered_after_ack(polls, acks), *history.finished_twice(acks)
    yield from _each("finished and delivered again", again)

    # A rejection ends a claim early. No fault does, since claims are durable.
    unrejected = [poll for poll in polls if not _began_before(job["reject"], poll)]
    claim_ms = VISIBILITY_MS - _CLOCK_ERROR_MS
    early = history.delivered_while_claimed(unrejected, (), claim_ms)
    yield from _each("two holders", early)

    for poll in polls:
        is_dead = any(
            r.is_ok and r.returned_ns < poll.started_ns for r in job["reject"]
        )
        if is_dead and not _began_before(job["redrive"], poll):
            yield Anomaly("dead and delivered", (entry_id, dict(job)))


def _check_end(entry_id: bytes, job: ByKind, keys: Stored) -> Iterator[Anomaly]:
    details = entry_id, dict(job)
    if entry_id not in keys.jobs:
        yield Anomaly("delivered and not stored", details)
    elif entry_id in keys.dead:
        if any(ack.is_ok for ack in job["ack"]):
            yield Anomaly("both dead and finished", details)
    elif not job["ack"]:
        yield Anomaly("neither dead nor finished", details)


def _check_order(notes: Sequence[TaskNote]) -> Iterator[Anomaly]:
    """The jobs of a key first run one after another, in the order of their enqueues.

    A second run may overlap the key's next job, since the late ack of a worker that was
    cut off frees the key. It does not start after that job has ended.
    """
    enqueued = _numbers(notes, "enqueue")
    runs = [note for note in notes if note.kind == "run" and note.number in enqueued]
    by_job = defaultdict(list)
    for run in sorted(runs, key=lambda run: (run.key, run.number, run.started_ns)):
        by_job[run.key, run.number].append(run)
    for earlier, (later, *_) in pairwise(by_job.values()):
        is_early = later.started_ns < earlier[0].ended_ns
        is_overtaken = later.ended_ns < earlier[-1].started_ns
        if later.key == earlier[0].key and (is_early or is_overtaken):
            yield Anomaly("tasks of a key out of order", (earlier, later))


def _began_before(operations: Iterable[Operation], poll: history.Poll) -> bool:
    return any(each.started_ns < poll.returned_ns for each in operations)


def _numbers(notes: Iterable[TaskNote], kind: str) -> set[int]:
    return {note.number for note in notes if note.kind == kind}


def _repeated(values: Iterable[object]) -> list[object]:
    return [value for value, times in Counter(values).items() if times > 1]


def _each(kind: str, findings: Iterable[object]) -> list[Anomaly]:
    return [Anomaly(kind, details) for details in findings]
