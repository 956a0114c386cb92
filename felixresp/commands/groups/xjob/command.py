"""XJOB: an operator's view of a queue's jobs, and logged changes to them."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Sequence
from functools import partial

from felixresp.commands.args import Args
from felixresp.commands.context import Answer, Context, Unfinished
from felixresp.commands.error_texts import (
    EXHAUSTED,
    INVALID_CURSOR,
    SYNTAX,
    CommandError,
    no_group,
    wrong_arity,
)
from felixresp.commands.groups.action_log import log_action
from felixresp.commands.groups.paging import read_count
from felixresp.commands.groups.xjob.batch import Batch
from felixresp.commands.groups.xjob.history import (
    SUCCEEDED,
    ScanHistory,
    history_of,
    may_read_history,
    record_row,
)
from felixresp.commands.groups.xjob.scan import (
    ALL,
    Filter,
    Job,
    Scan,
    ScanByDue,
    ScanByTicket,
    ScanCancelling,
)
from felixresp.commands.groups.xjob.summary import Summary
from felixresp.commands.help import help_row
from felixresp.commands.incremental import step_by_step
from felixresp.commands.row import Row, container, one_key
from felixresp.commands.streams.entries import xadd
from felixresp.engine.groups import intervention
from felixresp.engine.groups.admin import Explained, expire_due, explain
from felixresp.engine.groups.cancelling import cancelling_entry, request_kill
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.intervention import (
    CANCELLING,
    DEAD,
    RETRYING,
    RUNNING,
    SCHEDULED,
    SUSPENDED,
    WAITING,
    job_reason,
    job_state,
    scheduled,
)
from felixresp.engine.ids import MAX_ID, format_id
from felixresp.engine.streams import unique
from felixresp.engine.streams.nodes import decode_fields
from felixresp.engine.streams.stream import Stream
from felixresp.protocol.reply import Map, Reply
from felixresp.text.spellings import escaped_spelling

_ADD = b"xjob|add"
_HISTORY_DENIED = b"NOPERM No permissions to access the key of the queue's history"
_SCANS: dict[bytes, type[Scan]] = {
    **dict.fromkeys((WAITING, RUNNING, RETRYING, SUSPENDED, DEAD, ALL), Scan),
    SCHEDULED: ScanByDue,
    CANCELLING: ScanCancelling,
    SUCCEEDED: ScanHistory,
}
_CURSOR = re.compile(rb"[0-9a-f]{1,64}")
_DEFAULT_COUNT = 20
_IDS_MAX = 200  # A command on many jobs ignores the IDs after this many.
_JUSTID, _SUMMARY = b"JUSTID", b"SUMMARY"

# A scan counts its work in bytes read. This much takes about a millisecond.
_TURN_WORK = 256 * 1024
# After this much work a call replies, however few jobs it has found.
_CALL_WORK = 200 * _TURN_WORK
_ROW_WORK = 4096  # The cost of building one row.
_REPLY_BYTES = 4 * 1024 * 1024
# SCAN truncates each field name and value to _STRING_BYTES, and shows at most _STRINGS
# names and values.
_STRING_BYTES, _STRINGS = 1000, 100


def scan(ctx: Context, args: Args) -> Answer | Unfinished:
    if ctx.unfinished is not None:
        return ctx.unfinished.resume(ctx)
    key, name = args.bytes(), args.bytes()
    scanner, form = _parse_scan(args)
    return step_by_step(_ScanCall(key, name, scanner, form).step, ctx)


class _ScanCall:
    """One call of XJOB SCAN, which collects its reply over several turns."""

    def __init__(self, key: bytes, name: bytes, scanner: Scan, form: bytes) -> None:
        self._key, self._name = key, name
        self._scanner, self._form = scanner, form
        self._rows: list[Reply] = []
        self._reply_bytes = 0
        self._summary = Summary()

    def step(self, ctx: Context) -> Reply | None:
        """Scan for one turn. Return the reply, or None if another turn is needed."""
        scanner, summary = self._scanner, self._summary
        stream, group = _find_queue(ctx, self._key, self._name)
        scanner.read_key_field(group)

        if isinstance(scanner, ScanHistory):
            if not may_read_history(ctx, b"xjob|scan", self._key):
                raise CommandError(_HISTORY_DENIED)
            if (history := history_of(ctx, self._key)) is None:
                return [b"0", self._rows]
            stream = history

        turn_end = scanner.work + _TURN_WORK
        while (start := scanner.position) is not None:
            is_reply_full = self._reply_bytes >= _REPLY_BYTES or summary.is_full
            if not scanner.wanted or is_reply_full:
                break
            # ScanByDue must go on: its cursor moves only after a full pass.
            if scanner.work >= _CALL_WORK and not isinstance(scanner, ScanByDue):
                break
            if scanner.work >= turn_end:
                return None
            jobs = ctx.at_once(partial(scanner.advance, stream, group, start))
            self._add_jobs(ctx, group, jobs)

        return [b"%x" % (scanner.position or 0), self._rows + summary.rows()]

    def _add_jobs(self, ctx: Context, group: Group | None, jobs: Sequence[Job]) -> None:
        """Add the jobs to the reply in the requested form, and count that work."""
        scanner, rows = self._scanner, self._rows
        if self._form == _SUMMARY:
            scanner.work += self._summary.add(ctx, group, jobs)
        elif self._form == _JUSTID:
            rows.extend(format_id(job.id) for job in jobs)
        elif isinstance(scanner, ScanHistory):
            rows.extend(map(record_row, jobs))
            self._reply_bytes += sum(len(job.entry) for job in jobs)
            scanner.work += len(jobs) * _ROW_WORK
        else:
            for job in jobs:
                fields = decode_fields(job.entry)
                shown = [string[:_STRING_BYTES] for string in fields[:_STRINGS]]
                rows.append(job_row(ctx, group, job, shown, is_cut=shown != fields))
                reason = job_reason(group, job.id) if group else b""
                self._reply_bytes += sum(map(len, shown)) + len(reason)
                scanner.work += _ROW_WORK


def get(ctx: Context, args: Args) -> Reply:
    key, name, id_ = args.bytes(), args.bytes(), args.id()
    stream, group = _find_queue(ctx, key, name)

    if entry := ctx.at_once(partial(stream.entry, id_)) or cancelling_entry(group, id_):
        job = Job(id_, entry)
    elif waiting := ctx.at_once(partial(scheduled, stream, id_)):
        job = Job(id_, waiting.entry, waiting.due_ms)
    else:
        return None
    return job_row(ctx, group, job, decode_fields(job.entry), is_cut=False)


def run(ctx: Context, args: Args) -> Reply:
    """XJOB RUN: make a suspended, retrying or scheduled job due now."""
    key, name, id_ = args.bytes(), args.bytes(), args.id()
    stream, group = _find_queue(ctx, key, name)
    action = f"ran job {format_id(id_).decode()} now in"

    if group is not None and id_ in group.suspended:
        intervention.end_delays(group, (id_,), ctx.now_ms)
        return format_id(id_)  # Not logged: this is how workers wake a job.

    if group is not None and id_ in group.delayed:
        intervention.end_delays(group, (id_,), ctx.now_ms)
    elif stream.last_id == MAX_ID:
        raise CommandError(EXHAUSTED)
    elif waiting := ctx.at_once(partial(scheduled, stream, id_)):
        ctx.at_once(partial(intervention.append_now, stream, [waiting], ctx.wall_ms))
        id_ = stream.last_id
    else:
        return None

    log_action(ctx, action, key, None)
    return format_id(id_)


def cancel(ctx: Context, args: Args, *, force: bool = False) -> Reply:
    key, name, id_ = args.bytes(), args.bytes(), args.id()
    stream, group = _find_queue(ctx, key, name)
    if not ctx.at_once(partial(intervention.cancel, stream, group, id_, force=force)):
        return 0
    log_action(ctx, f"cancelled job {format_id(id_).decode()} in", key, None)
    return 1


def kill(ctx: Context, args: Args) -> Reply:
    key, name, id_ = args.bytes(), args.bytes(), args.id()
    _, group = _find_queue(ctx, key, name)
    if group is None or not request_kill(group, id_, ctx.now_ms):
        return 0
    log_action(ctx, f"asked to kill job {format_id(id_).decode()} in", key, None)
    return 1


def _change_many(change: Callable[[Batch], Reply], ctx: Context, args: Args) -> Reply:
    key, name = args.bytes(), args.bytes()
    return change(_parse_batch(ctx, key, name, args))


def cancel_many(ctx: Context, args: Args) -> Reply:
    key, name, state = args.bytes(), args.bytes(), b""
    if args.peek().lower() in (WAITING, SUSPENDED) and args.remaining() > 1:
        state = args.bytes().lower()
    return _parse_batch(ctx, key, name, args, state).cancel()


def _parse_batch(
    ctx: Context, key: bytes, name: bytes, args: Args, state: bytes = b""
) -> Batch:
    ids = [args.id() for _ in range(min(args.remaining(), _IDS_MAX))]
    stream, group = _find_queue(ctx, key, name)
    return ctx.at_once(partial(Batch, ctx, stream, group, ids, state))


def add(ctx: Context, args: Args) -> Reply:
    key, fields = args.bytes(), args.rest()
    with_status = len(fields) % 2 == 1
    if with_status and fields.pop(0).upper() != b"WITHSTATUS":
        raise wrong_arity(_ADD)

    is_duplicate = _has_waiting_duplicate(ctx, key, fields)
    id_ = xadd(ctx, Args([b"XADD", key, b"NOMKSTREAM", b"*", *fields], 1))
    if not isinstance(id_, bytes):
        return id_
    if not is_duplicate:
        log_action(ctx, f"enqueued job {id_.decode()} in", key, None)
    return [id_, b"duplicate" if is_duplicate else b"added"] if with_status else id_


def _has_waiting_duplicate(ctx: Context, key: bytes, fields: Sequence[bytes]) -> bool:
    stream = ctx.keyspace.stream(ctx.client.db, key)
    if stream is None:
        return False
    digest = unique.digest_of(stream.settings, fields)
    return bool(unique.waiting_duplicate(stream, digest, fields, ctx.wall_ms))


def _find_queue(ctx: Context, key: bytes, name: bytes) -> tuple[Stream, Group | None]:
    """Look up the stream and the group, and expire the group's due claims and delays.
    If the stream has no groups, any name is accepted and the group is None."""
    stream = ctx.keyspace.read_stream(ctx.client.db, key)
    group = ctx.at_once(partial(stream.group, name)) if stream else None
    if stream is None or (group is None and stream.groups):
        raise no_group(key, name)
    if group is not None:
        ctx.at_once(partial(expire_due, group, ctx.now_ms))
    return stream, group


def _parse_scan(args: Args) -> tuple[Scan, bytes]:
    """Parse SCAN's state, cursor and options. Return the scan, and the form of the
    reply: JUSTID, SUMMARY, or empty for whole rows."""
    state, cursor, count, form = args.bytes().lower(), args.bytes(), 0, b""
    filter_, kind = Filter(), _SCANS.get(state)
    if kind is None:
        raise CommandError(SYNTAX)
    if not _CURSOR.fullmatch(cursor):
        raise CommandError(INVALID_CURSOR)

    while args:
        option = args.token()
        if option == b"COUNT":
            count = read_count(args)
        elif option in (_JUSTID, _SUMMARY) and not form and state != SUCCEEDED:
            form = option
        else:
            filter_ = _with_option(filter_, option, args)

    if state == SCHEDULED and (form or filter_ != Filter()):
        kind = ScanByTicket
    count = count or (sys.maxsize if form == _SUMMARY else _DEFAULT_COUNT)
    return kind(int(cursor, 16), state, filter_, count), form


def _with_option(filter_: Filter, option: bytes, args: Args) -> Filter:
    """Add one filter option. Raises CommandError for any other."""
    if option == b"TEXT" and not filter_.is_id:
        text = args.bytes()
        return filter_._replace(text=text, escaped=escaped_spelling(text))
    if option == b"ID" and not filter_.text:
        return filter_._replace(text=args.bytes(), is_id=True)
    if option == b"TASK":
        return filter_._replace(task=args.bytes())
    if option == b"KEY":
        return filter_._replace(key=args.bytes())
    if option == b"PATTERN":
        return filter_._replace(pattern=args.bytes())
    if option == b"REASONS":
        return filter_._replace(reasons=True)
    raise CommandError(SYNTAX)


def job_row(
    ctx: Context,
    group: Group | None,
    job: Job,
    fields: Sequence[bytes],
    *,
    is_cut: bool,
) -> Reply:
    """Return a job's map for a reply. ``is_cut`` says that ``fields`` were
    truncated."""
    state, found, consumer = SCHEDULED, Explained(b""), b""
    if not job.due_ms:
        state = job_state(group, job.id)
        if group is not None:
            found = explain(group, job.id)
            is_pending = job.id in group.pending
            consumer = group.last_consumer(job.id) if is_pending else found.consumer

    reason = job_reason(group, job.id) if group and state == SUSPENDED else found.reason
    since_ms, until_ms = (
        time_ms and ctx.to_wall_clock(time_ms)
        for time_ms in (found.held_since_ms, found.until_ms)
    )

    return Map(
        (
            (b"id", format_id(job.id)),
            (b"state", state),
            (b"attempts", found.attempts),
            (b"consumer", consumer),
            (b"since", since_ms),
            (b"until", job.due_ms or until_ms),
            (b"reason", reason),
            (b"fields", list(fields)),
            (b"cut", int(is_cut)),
        )
    )


ROWS: tuple[Row, ...] = (
    container("XJOB", "stream", "0.3.0",
              "Inspects and manages a queue's jobs, for operators."),
    Row("XJOB|ADD key [WITHSTATUS] field value [field value ...]",
        add, -5, "write denyoom @stream", one_key("RW update", at=2),
        "stream", "0.3.0", "O(1)",
        "Enqueues a job in an existing stream, and logs who did.",
        tips="nondeterministic_output"),
    Row("XJOB|CANCEL key group id",
        cancel, 5, "write @stream @manage", one_key("RW delete", at=2),
        "stream", "0.3.0", "O(log N)",
        "Deletes a scheduled, waiting, retrying or suspended job."),
    Row("XJOB|CANCELMANY key group [WAITING | SUSPENDED] id [id ...]",
        cancel_many, -5, "write @stream @manage",
        one_key("RW access delete", at=2),
        "stream", "0.4.0", "O(log N) for each job",
        "Deletes scheduled or retrying jobs, or waiting or suspended ones."),
    Row("XJOB|DEADLETTER key group id [id ...]",
        partial(_change_many, Batch.dead_letter), -5, "write @stream @manage",
        one_key("RW access update", at=2),
        "stream", "0.4.0", "O(log N) for each job",
        "Moves scheduled or retrying jobs to the dead-letter queue."),
    Row("XJOB|GET key group id",
        get, 5, "readonly @stream @consume", one_key("RO access", at=2),
        "stream", "0.3.0", "O(log N)", "Returns a job's state and fields."),
    help_row("XJOB", "stream", "0.3.0", "@stream"),
    Row("XJOB|KILL key group id",
        kill, 5, "write @stream @manage", one_key("RW update", at=2),
        "stream", "0.5.0", "O(1)", "Asks the worker to end a cancelling job's code."),
    Row("XJOB|REVOKE key group id",
        partial(cancel, force=True), 5, "write @stream @manage",
        one_key("RW delete", at=2),
        "stream", "0.4.0", "O(log N)", "Deletes an unfinished job, even if it runs."),
    Row("XJOB|RUN key group id",
        run, 5, "write @stream @manage", one_key("RW update", at=2),
        "stream", "0.3.0", "O(log N)",
        "Makes a scheduled, retrying or suspended job due now.",
        tips="nondeterministic_output"),
    Row("XJOB|RUNMANY key group id [id ...]",
        partial(_change_many, Batch.run), -5, "write @stream @manage",
        one_key("RW update", at=2),
        "stream", "0.4.0", "O(log N) for each job",
        "Makes scheduled or retrying jobs due now.",
        tips="nondeterministic_output"),
    Row("XJOB|SCAN key group <WAITING | SCHEDULED | RUNNING | RETRYING | SUSPENDED"
        " | CANCELLING | DEAD | SUCCEEDED | ALL> cursor [COUNT count]"
        " [TEXT text | ID id] [TASK name] [KEY name] [PATTERN pattern] [REASONS]"
        " [JUSTID | SUMMARY]",
        scan, -6, "readonly @stream @consume", one_key("RO access", at=2),
        "stream", "0.3.0", "O(N) where N is the number of jobs read",
        "Returns a page of the jobs in one state, and the next cursor."),
)  # fmt: skip
