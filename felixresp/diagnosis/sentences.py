"""The sentence that describes a group's state, with the figures behind it."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace

from felixresp.diagnosis.notes import (
    abandoned_jobs,
    backlog_time,
    long_delays,
    side_notes,
)
from felixresp.diagnosis.overview import Group, Stream, UnlistedGroup
from felixresp.diagnosis.queues import affected, as_group, share
from felixresp.diagnosis.states import badge
from felixresp.text.escaping import printable
from felixresp.text.formatting import age, counted, number, period, rate, timestamp

_TIME_UNITS = ((1, "second"), (60, "minute"), (3600, "hour"))


def sentence(
    stream: Stream, group: Group, now: int, reason: str = "", job_reason: str = ""
) -> str:
    """Describe the group's state, with the figures behind it. ``reason`` is the top
    failure behind that state, and ``job_reason`` the last one of the job that keeps
    failing. Each is already escaped, or empty if it is unknown."""
    sentences = _FOR_ANY_GROUP if isinstance(group, UnlistedGroup) else _SENTENCES
    describe = sentences.get(group.state)
    text = describe(stream, group, now) if describe else _counts(group)
    if group.state == "runs":  # Otherwise a long delay is among the side notes.
        text = " ".join((*long_delays(group), text))

    where = "" if badge(group.state).is_of_all_partitions else share(stream, group)
    if describe and where:
        some = affected(stream, group)
        added = sum(one.added_rate for one in stream.streams if one.key in some)
        part = replace(stream, added_rate=added), as_group(list(some.values()))
        text = f"In {where}: {describe(*part, now)}"

    if reason:
        text += f" Top reason: “{reason}”."
    if group.failing_id:
        text = f"{text} {failing_job(group, now)}".lstrip()
        if job_reason:
            text += f" Its last reason: “{job_reason}”."
    return f"{text} {side_notes(stream, group)}".strip()


def _full(_stream: Stream, group: Group, _now: int) -> str:
    letters = counted(group.dead_letters, "dead letter")
    if "memory" in group.blocked_by:
        return (
            f"{letters}, and the server's memory is short. Delivery stops until there"
            f" is room: discard some, or raise maxmemory.{_and_waiting(group)}"
        )
    return (
        f"{letters}, the limit. Delivery stops until some are redriven or discarded."
        f"{_and_waiting(group)}"
    )


def _overfull(_stream: Stream, group: Group, _now: int) -> str:
    letters = counted(group.dead_letters, "dead letter")
    return (
        f"{letters}, {number(group.dead_hour)} from the last hour. Delivery continues"
        " beyond max-dead-letters until memory is short: redrive or discard some."
    )


def _stuck(_stream: Stream, group: Group, _now: int) -> str:
    return (
        "Too many jobs were acknowledged out of order. No new jobs are delivered until"
        f" the oldest unfinished one finishes.{_and_waiting(group)}"
    )


def _breaker(_stream: Stream, group: Group, _now: int) -> str:
    return (
        "Too many jobs failed in a row, so only single probes are delivered. Fix the"
        f" cause: the first acknowledged job closes the breaker.{_and_waiting(group)}"
    )


def _unread(_stream: Stream, group: Group, now: int) -> str:
    since = timestamp(group.last_poll, now) if group.last_poll else "the server started"
    waiting = (
        jobs_waiting(group) if group.waiting else "Jobs may be waiting in the outbox"
    )
    text = f"No worker has polled since {since}. {waiting}."
    if not group.workers:
        return text
    workers = counted(group.workers, "worker is", "workers are")
    return f"{text} {workers} connected, and may be busy with other queues."


def _no_group(_stream: Stream, group: Group, now: int) -> str:
    waiting = _paused(_stream, group, now)
    return f"No consumer group reads this task queue. {waiting} Start a worker."


def _overdue(_stream: Stream, group: Group, _now: int) -> str:
    id_, lasted = printable(group.longest_run_id), age(group.longest_run)
    return f"Job {id_} has been running for {lasted}.{_and_waiting(group)}"


def _retrying(_stream: Stream, group: Group, _now: int) -> str:
    if not group.delayed:
        return ""
    return f"{counted(group.delayed, 'job is', 'jobs are')} retrying."


def failing_job(group: Group, now: int) -> str:
    since = timestamp(group.failing_since, now)
    job = f"Job {printable(group.failing_id)}"
    if not group.failing_deliveries:
        return f"{job} has been failing since {since}."
    return (
        f"{job} has been delivered {number(group.failing_deliveries)} times since"
        f" {since}: its own worker fetches it again and again. Either it is failing,"
        " or it is a long job that is read again while it runs."
    )


def _late(_stream: Stream, group: Group, _now: int) -> str:
    return (
        f"A job has waited {age(group.first_wait)} for its first delivery, and late-ms"
        f" allows {period(group.late_ms)}.{_and_waiting(group)} {backlog_time(group)}"
    )


def _behind(stream: Stream, group: Group, _now: int) -> str:
    added, finished = stream.added_rate, group.finished_rate
    return f"{throughput(added, finished)}.{_and_waiting(group)}"


def _cap(_stream: Stream, group: Group, now: int) -> str:
    jobs = f"{counted(group.in_work, 'job')} running"
    if group.delayed:
        jobs += f" and {number(group.delayed)} retrying"
    oldest = f" The oldest was enqueued at {timestamp(now - group.oldest, now)}."
    return f"{jobs}, the max-in-flight limit.{oldest if group.oldest else ''}"


def _abandoned(_stream: Stream, group: Group, _now: int) -> str:
    return abandoned_jobs(group)


def _dying(_stream: Stream, group: Group, _now: int) -> str:
    return f"{counted(group.dead_hour, 'dead letter')} in the last hour."


def _paused(_stream: Stream, group: Group, _now: int) -> str:
    if not group.waiting:
        return "No jobs are waiting."
    oldest = f", the oldest for {age(group.oldest)}" if group.oldest else ""
    return f"{jobs_waiting(group)}{oldest}."


def _late_without_figures(_stream: Stream, group: Group, _now: int) -> str:
    return f"A job has waited for longer than late-ms.{_and_waiting(group)}"


_Sentences = Mapping[str, Callable[[Stream, Group, int], str]]
# The sentences that need only the figures that an UnlistedGroup has too.
_FOR_ANY_GROUP: _Sentences = {
    "full": _full,
    "stuck": _stuck,
    "breaker": _breaker,
    "late": _late_without_figures,
    "behind": _behind,
    "cap": _cap,
    "paused": _paused,
}
_SENTENCES: _Sentences = {
    **_FOR_ANY_GROUP,
    "unread": _unread,
    "nogroup": _no_group,
    "overdue": _overdue,
    "late": _late,
    "abandoned": _abandoned,
    "overfull": _overfull,
    "dying": _dying,
    "failing": _retrying,
}


def throughput(added: float, finished: float) -> str:
    """Describe both rates, in the shortest time unit in which they reach 1."""
    slowest = min(one for one in (added, finished, 1.0) if one > 0)
    seconds, name = next(
        (unit for unit in _TIME_UNITS if slowest * unit[0] >= 1), _TIME_UNITS[-1]
    )
    return (
        f"{rate(added * seconds)} enqueued and {rate(finished * seconds)} acknowledged"
        f" per {name}"
    )


def jobs_waiting(group: Group) -> str:
    return f"{counted(group.waiting, 'job is', 'jobs are')} waiting"


def _and_waiting(group: Group) -> str:
    return f" {jobs_waiting(group)}." if group.waiting else ""


def _counts(group: Group) -> str:
    others = (group.delayed, "retrying"), (group.suspended, "suspended")
    more = "".join(f", {number(count)} {state}" for count, state in others if count)
    if not (group.waiting or group.in_work or more):
        return "No jobs are waiting."
    text = f"{counted(group.waiting, 'job')} waiting, {number(group.in_work)} running"
    return f"{text}{more}."
