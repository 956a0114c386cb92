"""XFIND: search all streams for a job's ID or name, and for its result.

There is no index of job IDs, so the search makes passes over the streams, the cheapest
first. Pass 0 looks the ID up directly: as a result's key, an entry ID or a ticket. An
ID that the task API generated contains a time, and passes 1 and 2 read ever more
entries around that time. Pass 3 reads everything.

Each pass reads a stream before its history of succeeded jobs, so that a job that
succeeds meanwhile is not missed. A name for ``once`` contains no time, so a search by
name has only pass 0, for results and cancelling jobs, and pass 3.
docs/reference/job-format.md describes the IDs and keys.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from operator import attrgetter
from typing import NamedTuple

from felixresp.commands.args import Args
from felixresp.commands.context import Answer, Context, Unfinished
from felixresp.commands.error_texts import INVALID_CURSOR, SYNTAX, CommandError
from felixresp.commands.groups.xjob.command import job_row
from felixresp.commands.groups.xjob.history import (
    SUCCEEDED,
    ScanHistory,
    history_of,
    may_read_history,
    record_row,
)
from felixresp.commands.groups.xjob.scan import Filter, Job
from felixresp.commands.incremental import Steps, run_incrementally
from felixresp.commands.reports.streams import (
    UNIT_BYTES,
    brief_fields,
    exists,
    may_see,
    report,
    streams_where,
)
from felixresp.commands.row import Row
from felixresp.engine.errors import NotResident
from felixresp.engine.groups.cancelling import cancelling_entry
from felixresp.engine.groups.intervention import scheduled
from felixresp.engine.groups.lanes.fields import value_of
from felixresp.engine.ids import MAX_ID, EntryID, InvalidID, format_id, parse_id
from felixresp.engine.keys.results import CELERY_RESULT
from felixresp.engine.scheduling.schedule import Page
from felixresp.engine.streams.cache import evicted_nodes
from felixresp.engine.streams.nodes import Node, View, decode_fields, encode_entry
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.stream_settings import field_value
from felixresp.engine.strings.string_value import String
from felixresp.job_format import (
    GROUP,
    ID_FIELDS,
    job_id_of,
    name_key,
    read_name_value,
    result_key,
    time_of,
)
from felixresp.protocol.reply import Map, Reply

_LOOKUP, _EVERYTHING, _END = 0, 3, 4  # Numbers of passes; at _END the search is over.
# How far passes 1 and 2 read on each side of the time in a generated ID.
_WINDOWS_MS = {1: 200, 2: 10_000}
FINISHED = b"%x.0.0" % _END  # A cursor at which nothing is left to search.
_CURSOR = re.compile(rb"([0-4])\.([0-9a-f]{1,16})\.([0-9a-f]{1,33})")
_ENTRY_ID = re.compile(rb"[0-9]+-[0-9]+")
_PREFIXED = re.compile(rb"(.+)([0-9]{13}-[0-9]+)", re.DOTALL)
_TEXT = "latin-1"  # job_format takes str, and any bytes survive this encoding.
_GET_JOB = b"xjob|get"
_GROUP = GROUP.encode()
_ID_BYTES, _RESULT_BYTES, _ROWS_MAX, _GROUPS_MAX = 1000, 64 * 1024, 50, 10
_CALL_WORK, _LOAD_WORK, _ROW_WORK = 40_000, 100, 10
_NODES, _STEP_BYTES = 64, 256 * 1024  # The most nodes and bytes that one step reads.
_NODE_BYTES = 2048  # Visiting a node, or one entry of it, counts as this many bytes.
_CLAIMS_MAX, _CLAIMS_PER_UNIT = 10_000, 10

# A position within one queue covers three ranges, in the order of the search: a ticket
# of the schedule, _IN_STREAM plus an entry ID, and _IN_HISTORY plus a position of
# ScanHistory.
_IN_STREAM = MAX_ID + 1
_IN_HISTORY = 2 * _IN_STREAM

# Pass 0 reads a history back to this long before the time in the job's ID. Only the
# last pass finds a record that is older still.
_CLOCK_SKEW_MS = 10_000
_LAST = attrgetter("last")

_BAD_ID = b"ERR A job's ID has 1 to 1000 bytes"


class _Place(NamedTuple):
    """Where a search continues: the parts of its cursor. A stream's schedule is read
    before its entries, so that a job that comes due meanwhile is not missed."""

    pass_: int = _LOOKUP
    number: int = 0  # The stream's number.
    position: int = 0


def xfind(ctx: Context, args: Args) -> Answer | Unfinished:
    if ctx.unfinished is not None:
        return ctx.unfinished.resume(ctx)

    id_, cursor = args.bytes(), args.bytes() if args else b"0"
    is_name = bool(args)
    if (is_name and args.token() != b"NAME") or args:
        raise CommandError(SYNTAX)
    if not 0 < len(id_) <= _ID_BYTES:
        raise CommandError(_BAD_ID)

    place = _Place()
    if parts := _CURSOR.fullmatch(cursor):
        place = _Place(*(int(part, 16) for part in parts.groups()))
    elif cursor != b"0":
        raise CommandError(INVALID_CURSOR)
    return run_incrementally(_Search(ctx, id_, place, is_name=is_name).run())


class _ScanNames(ScanHistory):
    """Matches a history's records by their name for ``once``, instead of by ID."""

    def _has_id(self, entry: bytes) -> bool:
        return self._text == value_of(entry, b"once")


class _Search:
    """One call of XFIND. It ends with its pass, or when it has read or found enough."""

    def __init__(
        self, ctx: Context, id_: bytes, place: _Place, *, is_name: bool
    ) -> None:
        self._ctx, self._id, self._place = ctx, id_, place
        self._is_name = is_name
        name = b"$4\r\nonce" if is_name else b"$2\r\nid"
        # The sought field and its value as RESP, to search for in undecoded entries.
        self._raw_field = b"\r\n%b\r\n$%d\r\n%b\r\n" % (name, len(id_), id_)
        self._time_ms = None if is_name else time_of(id_.decode(_TEXT))
        self._prefix, self._entry_id = (b"", None) if is_name else _entry_id_in(id_)

        self._jobs: list[Reply] = []
        self._results: dict[bytes, Reply] = {}
        self._work = 0

    def run(self) -> Steps:
        pass_, first_number, _ = self._place
        if self._place == _Place() and not self._is_name:
            self._add_result(b"", CELERY_RESULT + self._id)

        def is_wanted(stream: Stream) -> bool:
            has_jobs = stream.length or stream.schedule
            may_have_it = (
                pass_ == _LOOKUP or has_jobs or history_of(self._ctx, stream.key)
            )
            return bool(may_have_it) and stream.number >= first_number

        if pass_ < _END:
            streams, yielded = (yield from streams_where(self._ctx, is_wanted)), 0
            for _ in self._run_pass(streams):
                yield self._work - yielded + 1
                yielded = self._work = self._work + 1
                rows = len(self._jobs) + len(self._results)
                if yielded >= _CALL_WORK or rows >= _ROWS_MAX:
                    break

        place = self._place
        return report(
            self._ctx,
            (b"cursor", b"0" if place.pass_ == _END else b"%x.%x.%x" % place),
            (b"pass", place.pass_),
            (b"jobs", self._jobs),
            (b"results", list(self._results.values())),
        )

    def _run_pass(self, streams: Iterable[Stream]) -> Iterator[None]:
        """Search the streams step by step. At each yield, everything before ``_place``
        has been searched, so the call can end there."""
        ctx, (pass_, first_number, start) = self._ctx, self._place
        for stream in streams:
            position: int | None = start if stream.number == first_number else 0
            while position is not None:
                if not (exists(ctx, stream) and may_see(ctx, _GET_JOB, stream.key)):
                    break
                position = self._search_queue(stream, position)
                if position is not None:
                    self._place = _Place(pass_, stream.number, position)
                    yield
            self._place = _Place(pass_, stream.number + 1)
            yield

        # Without a time in the ID, skip the passes that search around that time.
        skips_windows = not self._time_ms and pass_ != _EVERYTHING
        self._place = _Place(_EVERYTHING if skips_windows else pass_ + 1)

    def _search_queue(self, stream: Stream, position: int) -> int | None:
        """Do one step of the search in a queue. Return the next position, or None if
        the queue is done."""
        ctx = self._ctx
        if position >= _IN_HISTORY:
            return self._search_history(stream, position - _IN_HISTORY)

        if self._place.pass_ == _LOOKUP:
            self._look_up(stream)
            # A client may stop after this pass if it gets a result, or searches for an
            # entry ID. So in those cases the history must be searched in this pass too.
            has_result = _result_key(stream.key, self._id) in self._results
            if not has_result and self._entry_id is None:
                return None
        elif next_at := ctx.at_once(partial(self._search_stream, stream, position)):
            return next_at
        return _IN_HISTORY if history_of(ctx, stream.key) else None

    def _search_history(self, stream: Stream, rank: int) -> int | None:
        """Search one node of the stream's history, newest first."""
        ctx, key = self._ctx, stream.key
        history = history_of(ctx, key)
        name = _GROUP if _GROUP in stream.groups else next(iter(stream.groups), None)
        if history is None or not may_read_history(ctx, _GET_JOB, key):
            return None
        if not may_see(ctx, _GET_JOB, key, name):
            return None

        low, high = self._window()
        rank = max(rank, MAX_ID - high)
        kind = _ScanNames if self._is_name else ScanHistory
        scan = kind(rank, SUCCEEDED, Filter(self._id, is_id=True), _ROWS_MAX)
        for record in self._loaded(partial(scan.advance, history, None, rank)):
            row = record_row(record)
            self._jobs.append(Map(((b"key", key), (b"group", name), (b"job", row))))
            self._add_result(key, _result_key(key, _job_id(record)))
        self._work += scan.work // UNIT_BYTES

        if scan.position is None or MAX_ID - scan.position < low:
            return None
        return _IN_HISTORY + scan.position

    def _window(self) -> tuple[EntryID, EntryID]:
        """Return the lowest and the highest ID that this pass reads."""
        time_ms = self._time_ms or (self._entry_id or 0) >> 64
        if self._place.pass_ == _LOOKUP:
            return max(time_ms - _CLOCK_SKEW_MS, 0) << 64, MAX_ID
        if window_ms := _WINDOWS_MS.get(self._place.pass_):
            return max(time_ms - window_ms, 0) << 64, time_ms + window_ms << 64
        return 0, MAX_ID

    def _look_up(self, stream: Stream) -> None:
        """Pass 0: find what needs no scan of the stream."""
        if self._is_name:
            self._add_named_results(stream)
        else:
            self._add_result(stream.key, _result_key(stream.key, self._id))
        self._add_cancelling(stream)

        if self._entry_id is None:
            return
        job = self._loaded(partial(_job_at, stream, self._entry_id))
        if job and (not self._prefix or _job_id(job) == self._id):
            self._add_job(stream, job)

    def _add_named_results(self, stream: Stream) -> None:
        """Add the result of the job that holds the name for ``once``. The key that
        records that job depends on the task's name too, so try each task for which the
        queue has statistics."""
        ctx, group = self._ctx, stream.groups.get(_GROUP)
        if group is None or not may_see(ctx, _GET_JOB, stream.key, _GROUP):
            return

        for task in group.activity.tasks or ():
            self._work += 1
            key = name_key(stream.key.decode(_TEXT), task, self._id).encode(_TEXT)
            if isinstance(value := ctx.keyspace.get(ctx.client.db, key), String):
                _, job_id, _ = read_name_value(value.data.decode(_TEXT))
                stored_at = _result_key(stream.key, job_id.encode(_TEXT))
                self._add_result(stream.key, stored_at)

    def _add_cancelling(self, stream: Stream) -> None:
        """Search the claims for a cancelling job, whose entry is no longer in the
        stream."""
        for group in stream.groups.values():
            if not (group.resident and group.histories):
                continue

            claimed = list(islice(group.claimed(), _CLAIMS_MAX))
            self._work += len(claimed) // _CLAIMS_PER_UNIT
            for id_ in claimed:
                job = Job(id_, cancelling_entry(group, id_) or b"")
                is_entry = not self._is_name and self._id == format_id(id_)
                if job.entry and (is_entry or self._is_sought(job)):
                    self._add_job(stream, job)
                    if not self._is_name or len(self._jobs) >= _ROWS_MAX:
                        return

    def _search_stream(self, stream: Stream, position: int) -> int | None:
        """Search some nodes of the schedule, or after it of the stream. Return the next
        position, or None at the stream's end."""
        low, high = self._window()
        pages = stream.schedule.pages if stream.schedule else []
        if position < _IN_STREAM:
            at = bisect_left(pages, max(position, low), key=lambda page: page.node.last)
            some = [page for page in pages[at : at + _NODES] if page.node.first <= high]
            if last := self._search_nodes(stream, [page.node for page in some], some):
                return last.last + 1
            position = _IN_STREAM

        at = bisect_left(stream.nodes, max(position - _IN_STREAM, low), key=_LAST)
        nodes = [node for node in stream.nodes[at : at + _NODES] if node.first <= high]
        last = self._search_nodes(stream, nodes, ())
        if last and last is not stream.nodes[-1]:
            return _IN_STREAM + last.last + 1
        return None

    def _search_nodes(
        self, stream: Stream, nodes: Sequence[Node], pages: Sequence[Page]
    ) -> Node | None:
        """Search as many of the nodes as fit in one step, and return the last one
        searched. Raises NotResident, but only before it has found anything."""
        if nodes and not nodes[0].resident:
            self._work += _LOAD_WORK
            raise NotResident(stream, evicted_nodes(nodes, _NODES**2, _STEP_BYTES))

        last, size, jobs = None, 0, list[Job]()
        for at, node in enumerate(nodes):
            if not node.resident or size >= _STEP_BYTES or jobs:
                break
            last, size = node, size + node.listpack_bytes + _NODE_BYTES
            if self._raw_field in (node.payload or b"".join(node.entries or ())):
                size += node.count * _NODE_BYTES
                jobs = self._jobs_in(node, pages[at] if pages else None)
        self._work += size // UNIT_BYTES

        for job in jobs[:_ROWS_MAX]:
            self._add_job(stream, job)
        return last

    def _jobs_in(self, node: Node, page: Page | None) -> list[Job]:
        view = View(node)
        live = page.positions() if page else filter(view.is_live, range(node.count))
        jobs = (
            Job(view.ids[at], view.entry(at), page.due_times[at] if page else 0)
            for at in live
        )
        return [j for j in jobs if self._raw_field in j.entry and self._is_sought(j)]

    def _is_sought(self, job: Job) -> bool:
        known_as = value_of(job.entry, b"once") if self._is_name else _job_id(job)
        return known_as == self._id

    def _add_job(self, stream: Stream, job: Job) -> None:
        """Add a row for each group, since the job's state differs from group to
        group."""
        ctx, key = self._ctx, stream.key
        names = (name for name in stream.groups if may_see(ctx, _GET_JOB, key, name))
        fields, is_cut = brief_fields(job.entry)
        for name in list(islice(names, _GROUPS_MAX)) if stream.groups else [None]:
            group = None if name is None else self._loaded(partial(stream.group, name))
            row = self._loaded(partial(job_row, ctx, group, job, fields, is_cut=is_cut))
            self._jobs.append(Map(((b"key", key), (b"group", name), (b"job", row))))
            self._work += _ROW_WORK + len(job.entry) // UNIT_BYTES
        self._add_result(key, _result_key(key, _job_id(job)))

    def _add_result(self, stream_key: bytes, key: bytes) -> None:
        ctx = self._ctx
        value = ctx.keyspace.get(ctx.client.db, key)
        if isinstance(value, String) and may_see(ctx, b"get", key):
            self._work += _ROW_WORK
            self._results[key] = Map(
                (
                    (b"key", stream_key),
                    (b"result-key", key),
                    (b"value", value.data[:_RESULT_BYTES]),
                    (b"size", len(value.data)),
                )
            )

    def _loaded[T](self, read: Callable[[], T]) -> T:
        """Call ``read`` as at_once() does, and count the work if it needs the disk."""
        try:
            return read()
        except NotResident:
            self._work += _LOAD_WORK
            return self._ctx.at_once(read)


def _entry_id_in(id_: bytes) -> tuple[bytes, EntryID | None]:
    """Split an ID into the ``id_prefix`` of a cron run, if any, and an entry's ID."""
    with suppress(InvalidID):
        if _ENTRY_ID.fullmatch(id_):
            return b"", parse_id(id_)
        if parts := _PREFIXED.fullmatch(id_):
            return parts[1], parse_id(parts[2])
    return b"", None


def _job_at(stream: Stream, id_: EntryID) -> Job | None:
    """Return the job with this entry ID or ticket, if any. Raises NotResident."""
    if entry := stream.entry(id_):
        return Job(id_, entry)
    if waiting := scheduled(stream, id_):
        return Job(id_, waiting.entry, waiting.due_ms)
    if any(id_ in group.dead_letters.listed for group in stream.groups.values()):
        # A dead letter whose entry was deleted has no fields.
        return Job(id_, encode_entry(format_id(id_), []))
    return None


def _job_id(job: Job) -> bytes:
    """Return the ID by which the task API knows the job."""
    fields = decode_fields(job.entry)
    own = {name.decode(): field_value(fields, name).decode(_TEXT) for name in ID_FIELDS}
    return job_id_of(format_id(job.id).decode(), own).encode(_TEXT)


def _result_key(stream_key: bytes, job_id: bytes) -> bytes:
    return result_key(stream_key.decode(_TEXT), job_id.decode(_TEXT)).encode(_TEXT)


ROWS: tuple[Row, ...] = (
    Row("XFIND id [cursor [NAME]]",
        xfind, -2, "readonly @stream @consume", None,
        "stream", "0.4.0", "O(N) where N is the number of streams and of entries read",
        "Searches all streams for a job's ID or name, and for its result."),
)  # fmt: skip
