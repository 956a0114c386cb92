"""XCRON OVERVIEW and RUN: all cron schedules, and an operator's run of one."""

from __future__ import annotations

from dataclasses import dataclass

from felixresp.commands.args import Args
from felixresp.commands.context import Answer, Context, Unfinished
from felixresp.commands.error_texts import EXHAUSTED, SYNTAX, CommandError
from felixresp.commands.groups.action_log import log_action, quoted
from felixresp.commands.groups.allowed import allowed
from felixresp.commands.groups.paging import read_count
from felixresp.commands.incremental import Steps, run_incrementally
from felixresp.commands.reports.failed_runs import FailedRun, failed_runs
from felixresp.commands.reports.streams import (
    UNIT_BYTES,
    brief_fields,
    exists,
    may_see,
    report,
    streams_where,
)
from felixresp.commands.row import Row, one_key
from felixresp.engine.changes import CronJob
from felixresp.engine.due import NEVER
from felixresp.engine.groups.intervention import DEAD
from felixresp.engine.ids import MAX_ID, EntryID, format_id
from felixresp.engine.scheduling.cron import Cron, run_now
from felixresp.engine.streams.nodes import decode_fields
from felixresp.engine.streams.unique import digest_of
from felixresp.protocol.reply import Map, Reply
from felixresp.text.spellings import escaped_spelling, has_text

_RUN_ACTION = ((b"run", b"XCRON RUN <key> name"),)
_ROW_WORK = 10


@dataclass(slots=True)
class _Options:
    # FROM: the first key and schedule name to list.
    start: tuple[bytes, bytes] = (b"", b"")
    count: int = 100
    text: bytes = b""


def overview(ctx: Context, args: Args) -> Answer | Unfinished:
    if ctx.unfinished is not None:
        return ctx.unfinished.resume(ctx)

    options = _Options()
    while args:
        match args.token():
            case b"FROM":
                options.start = args.bytes(), args.bytes()
            case b"COUNT":
                options.count = read_count(args)
            case b"TEXT":
                options.text = args.bytes()
            case _:
                raise CommandError(SYNTAX)
    return run_incrementally(_overview(ctx, options))


def _overview(ctx: Context, options: _Options) -> Steps:
    # The arguments of _row(). A CronJob is a tuple that begins with its name, so these
    # sort by key and name.
    page: list[tuple[bytes, CronJob, EntryID, FailedRun | None, bytes | None]] = []
    matching = stopped = dead = 0
    text, escaped = options.text, escaped_spelling(options.text)

    for stream in (yield from streams_where(ctx, lambda stream: stream.cron)):
        key, cron = stream.key, stream.cron
        yield 1
        if not (cron and exists(ctx, stream) and may_see(ctx, b"xcron|list", key)):
            continue

        failed = yield from failed_runs(ctx, cron)
        for job in list(cron.jobs.values()):
            if text in key or text in job.name or has_text(job.entry, text, escaped):
                matching += 1
                stopped += job.next_ms == NEVER
                failure = failed.get(job.name)
                if failure and failure.state == DEAD:
                    dead += 1

                if (key, job.name) >= options.start:
                    last_id = failure.id if failure else cron.last_ids.get(job.name, 0)
                    page.append((key, job, last_id, failure, _last_outcome(cron, job)))
                if len(page) > 2 * options.count:
                    page = sorted(page)[: options.count]
            yield 1 + len(job.entry) // UNIT_BYTES

    rows = []
    for listed in sorted(page)[: options.count]:
        rows.append(_row(ctx, *listed))
        yield _ROW_WORK + len(listed[1].entry) // 1024
    counts = (b"matching", matching), (b"stopped", stopped)
    return report(ctx, *counts, (b"schedules", rows), (b"dead", dead))


def _last_outcome(cron: Cron, job: CronJob) -> bytes | None:
    """Tell whether the last run appended an entry or was skipped as a duplicate. After
    a restart that may be unknown, because only the run's time is stored."""
    if not job.last_ms:
        return None
    if job.name in cron.skipped:
        return b"skipped"

    settings = cron.stream.settings
    if job.name in cron.last_ids or not settings.unique_field:
        return b"appended"
    return b"unknown" if digest_of(settings, decode_fields(job.entry)) else b"appended"


def _row(
    ctx: Context,
    key: bytes,
    job: CronJob,
    last_id: EntryID,
    failure: FailedRun | None,
    outcome: bytes | None,
) -> Reply:
    return Map(
        (
            (b"key", key),
            (b"name", job.name),
            (b"line", job.line),
            (b"tz", job.zone),
            (b"next", None if job.next_ms == NEVER else job.next_ms),
            (b"last", job.last_ms or None),
            (b"last-id", format_id(last_id) if last_id else None),
            (b"fields", list(brief_fields(job.entry)[0])),
            (b"allowed", list(allowed(ctx, key, b"", _RUN_ACTION))),
            (b"last-state", failure.state if failure else None),
            (b"last-group", failure.group if failure else None),
            (b"last-reason", failure.reason if failure else None),
            (b"last-outcome", outcome),
        )
    )


def run(ctx: Context, args: Args) -> Reply:
    key, name = args.bytes(), args.bytes()
    stream = ctx.keyspace.stream(ctx.client.db, key)
    if stream is None or stream.cron is None or name not in stream.cron.jobs:
        return None
    if stream.last_id == MAX_ID:
        raise CommandError(EXHAUSTED)

    run_now(stream, stream.cron.jobs[name], ctx.wall_ms)
    log_action(ctx, f"ran cron schedule {quoted(name)} now in", key, None)
    return format_id(stream.last_id)


ROWS: tuple[Row, ...] = (
    Row("XCRON|OVERVIEW [FROM key name] [COUNT count] [TEXT text]",
        overview, -2, "readonly @stream", None,
        "stream", "0.4.0", "O(N) where N is the number of streams and cron schedules",
        "Lists the cron schedules of all streams, with their last and next runs."),
    Row("XCRON|RUN key name",
        run, 4, "write denyoom @stream", one_key("RW update", at=2),
        "stream", "0.4.0", "O(1)",
        "Appends a cron schedule's entry now, and logs who did.",
        tips="nondeterministic_output"),
)  # fmt: skip
