"""XDOCTOR's sentences and commands for one group, from the fields of its row."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from felixresp.commands.reports.xdoctor.rows import Fields, total
from felixresp.config import SETTINGS
from felixresp.job_format import GROUP
from felixresp.text.escaping import cli_quoted, printable, reason_line, truncate
from felixresp.text.formatting import age, counted, number
from felixresp.text.labels import RUN_TWICE, UNCONSUMED

_NAME_COLUMNS, _REASON_COLUMNS = 60, 200
_COMMAND_BYTES_MAX = 4000  # redis-cli cuts a longer line.
_IN_FLIGHT_MAX = SETTINGS["group-max-in-flight"].high
_COUNTS = {
    "waiting": "waiting",
    "in-work": "running",
    "delayed": "retrying",
    "suspended": "suspended",
    "dead-letters": "dead",
}
# By the state of a group, or by a limit that holds it back.
_REASONS = {
    "full": "Delivery stops until some dead letters are redriven or discarded.",
    "stuck": "Too many jobs were acknowledged out of order, so new ones wait for the"
    " oldest unfinished job.",
    "breaker": "Too many jobs failed in a row, so only single probes are delivered.",
    "unread": "No worker has polled {unpolled}. Start one, or check which stream, group"
    " and database it reads.",
    "nogroup": "No consumer group reads this task queue. Start a worker.",
    "idle": "No consumer group that this user may see reads this stream. If its"
    " entries are jobs, start a worker.",
    "overdue": "Job {longest} has been running for {lasted}, while others wait.",
    "behind": "Jobs are enqueued faster than they are acknowledged.",
    "cap": "Running and retrying jobs have reached max-in-flight, so new ones wait.",
    "overfull": "Delivery goes on beyond max-dead-letters until memory is short.",
    "dying": "{dead_hour} in the last hour.",
    "failing": "{failing}",
    "paused": "No job is delivered until the group is resumed.",
    "keys": "Every key with waiting jobs is at its limit.",
    "rate": "The group is at its rate limit.",
    "lookahead": "The look-ahead memory is full, so later jobs cannot overtake.",
    "memory": "The server's memory is short, so dead letters stop the delivery.",
}
_STATES_BY_LIMIT = {"acked-ahead": "stuck", "dead-letters": "full"}
_JOB_STATES = {
    b"claimed": "is running on {consumer}",
    b"reserved": "is running on {consumer}",
    b"delayed": "is retrying in {left}",
    b"owed": "waits to be redelivered",
    b"suspended": "is suspended, and next checks in {left}",
}


def shown(name: bytes) -> str:
    """A name within a sentence: escaped, and cut if it is long."""
    return truncate(printable(name[: 16 * _NAME_COLUMNS]), _NAME_COLUMNS)


def offer(purpose: str, *words: str | bytes, indent: str = "    ") -> str:
    """A line with a command to paste. Words that are bytes are users' names."""
    if sum(map(len, words)) <= _COMMAND_BYTES_MAX:
        line = " ".join(w if isinstance(w, str) else cli_quoted(w) for w in words)
        if len(line.encode()) <= _COMMAND_BYTES_MAX:
            return f"{indent}{purpose}: {line}"
    return f"{indent}{purpose} with another client: the name is too long for redis-cli."


def title(label: str, name: bytes, members: Sequence[Fields]) -> str:
    """Name a group, with its counts in all these partitions."""
    first = members[0]
    totals = {word: total(members, field) for field, word in _COUNTS.items()}
    counts = [f"{number(n)} {word}" for word, n in totals.items() if n] or ["no jobs"]
    if first["name"] is None:
        return f"{label}: {shown(name)} ({', '.join(counts)})"
    counts.append(counted(max(one["workers"] for one in members), "worker"))
    if first["state"] == "failing" and first["ran-twice"]:
        label = RUN_TWICE
    return f"{label}: {shown(name)} {shown(first['name'])} ({', '.join(counts)})"


def reason(state: str, group: Fields, now_ms: int) -> str:
    """Explain a state or a limit. One from a newer server is left to XEXPLAIN."""
    last_poll = group.get("last-poll")
    return _REASONS.get(state, "XEXPLAIN has the details.").format(
        unpolled=f"for {age(now_ms - last_poll)}"
        if last_poll
        else "since the server started",
        longest=shown(group.get("longest-run-id") or b""),
        lasted=age(group.get("longest-run", 0)),
        dead_hour=counted(group.get("dead-hour", 0), "dead letter"),
        failing=_failing(group, now_ms) if state == "failing" else "",
    )


def _failing(group: Fields, now_ms: int) -> str:
    if group["ran-twice"]:
        jobs = counted(group["ran-twice"], "job")
        return f"At least {jobs} outlasted the visibility timeout and ran twice."
    if not group["failing-id"]:
        return f"{counted(group['delayed'], 'job is', 'jobs are')} retrying."
    job, since = shown(group["failing-id"]), age(now_ms - group["failing-since"])
    if group.get("failing-deliveries"):
        return f"Its own worker has fetched job {job} again and again for {since}."
    return f"Job {job} has been failing for {since}."


def about_list(row: Fields, now_ms: int) -> list[str]:
    label, why = "List", f"It has {counted(row['blocked'], 'idle worker')}."
    if since_ms := row["unconsumed-since"]:
        label = UNCONSUMED
        why = (
            f"Nothing has been taken from this list for {age(now_ms - since_ms)}."
            " Its workers are missing, paused or all busy."
        )
    return [
        f"{label}: {shown(row['key'])} ({number(row['length'])} waiting)",
        f"    {why}",
        offer("See one of its jobs", "LINDEX", row["key"], "0"),
    ]


def troubled_job(group: Fields) -> bytes | None:
    """The job that explains the group's state better than its oldest one does."""
    field = "longest-run-id" if group["state"] == "overdue" else "failing-id"
    id_: bytes | None = group[field]
    return id_


def about_group(
    group: Fields, blocked_by: Sequence[bytes], now_ms: int
) -> Iterator[str]:
    """Yield what the group waits for, each cause with the command that helps."""
    limits = [_STATES_BY_LIMIT.get(one, one) for one in map(bytes.decode, blocked_by)]
    causes = [one for one in (group["state"], *limits) if one not in ("runs", "idle")]
    for cause in dict.fromkeys(causes):
        yield f"    {reason(cause, group, now_ms)}"
        yield from _remedies(cause, group)
    if group["keys-blocked"] and "keys" not in limits:
        keys = f"{number(group['keys-blocked'])} of {counted(group['keys'], 'key')}"
        yield f"    Jobs wait for the limit of their key, in {keys}."
    if not group["waiting"]:
        yield "    No jobs are waiting."
    elif not (group["workers"] or "unread" in causes):
        yield "    No worker is connected."
    elif not (causes or group["keys-blocked"]):
        yield "    The jobs wait for a worker's next poll."


def _remedies(cause: str, group: Fields) -> Iterator[str]:
    place = group["stream"]["key"], group["name"]
    if cause == "paused":
        yield offer("Resume delivery", "XGROUP RESUME", *place)
    if cause in ("unread", "overdue", "behind", "cap"):
        yield offer("See the workers", "XGROUP WORKERS", *place)
    if cause == "cap":
        limit = min(2 * (group["in-work"] + group["delayed"]), _IN_FLIGHT_MAX)
        setting = f"max-in-flight {limit}"
        yield offer("Raise the limit", "XGROUP CONFIG SET", *place, setting)
    if cause == "failing" and group["ran-twice"]:
        setting = f"visibility-timeout-ms {group['advised-timeout']}"
        yield offer("Raise the timeout", "XGROUP CONFIG SET", *place, setting)


def about_job(key: bytes, group: bytes, job: Fields, now_ms: int) -> Iterator[str]:
    """Describe an unfinished job from its XEXPLAIN, if there is one."""
    state = job.get("state")
    if state not in _JOB_STATES:
        return
    id_, left = job["id"].decode(), age(job["until"] - now_ms)
    text = _JOB_STATES[state].format(consumer=shown(job["consumer"]), left=left)
    attempts = counted(job["attempts"], "attempt")
    with_key = f" Its key is {shown(job['key'])}." if job["key"] else ""
    yield f"    Job {id_} {text}, with {attempts} so far.{with_key}"
    if job["last-reason"]:
        yield f"    Its last failure: {_failure(job)}"
    yield offer("See its attempts", "XEXPLAIN", key, group, id_)
    if state == b"delayed":
        yield offer("Retry it now", "XJOB RUN", key, group, id_)
    if state == b"delayed" or (state == b"owed" and job["last-reason"]):
        purpose = "Make it a dead letter" + (", to free its key" if job["key"] else "")
        yield offer(purpose, "XJOB DEADLETTER", key, group, id_)


def about_other_retries(group: Fields, job: Fields) -> Iterator[str]:
    """XEXPLAIN names only one job, and another may be the one that blocks a key."""
    if group["delayed"] > (job.get("state") == b"delayed"):
        place = group["stream"]["key"], group["name"]
        yield offer("See why jobs are retrying", "XGROUP RETRIES", *place)
        yield (
            "    With an ID from there, XJOB RUN retries a job now, and XJOB DEADLETTER"
            " makes it a dead letter. Both take the stream, the group and the ID."
        )


def about_letters(group: Fields, oldest: Fields) -> Iterator[str]:
    """``oldest`` is the XEXPLAIN of the oldest dead letter, if that is known."""
    if not group["dead-letters"]:
        return
    place = group["stream"]["key"], group["name"]
    if oldest.get("last-reason"):
        yield f"    The oldest dead letter's failure: {_failure(oldest)}"
    yield offer("See the dead letters' reasons", "XDLQ REASONS", *place)
    yield offer("Once the cause is fixed, redrive them", "XDLQ REDRIVE", *place, "ALL")
    yield offer("Or discard them for good", "XDLQ DISCARD", *place, "ALL")


def about_tasks(group: Fields) -> Iterator[str]:
    is_of_tasks = group["stream"]["unique-field"] == b"unique"
    has_failed = group["dead-letters"] or group["delayed"] or group["owed"]
    if is_of_tasks and group["name"] == GROUP.encode() and has_failed:
        yield (
            "    These are tasks: felixresp dead and felixresp jobs also take care of"
            " their results and workflows."
        )


def about_schedule(streams: Sequence[Fields], now_ms: int) -> Iterator[str]:
    """``next-due`` covers scheduled jobs and cron schedules alike."""
    nouns = {"scheduled": "scheduled job", "cron-schedules": "cron schedule"}
    totals = {noun: total(streams, field) for field, noun in nouns.items()}
    counts = " and ".join(counted(n, noun) for noun, n in totals.items() if n)
    if due_ms := [one["next-due"] for one in streams if one["next-due"]]:
        yield f"{counts}; the next is due in {age(min(due_ms) - now_ms)}."


def _failure(job: Fields) -> str:
    return truncate(reason_line(job["last-reason"]), _REASON_COLUMNS)
