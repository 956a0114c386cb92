"""XJOB RUNMANY, CANCELMANY and DEADLETTER: one change of many jobs, one log line.

A call is never continued in a later turn, so its reply tells exactly what it did. It
handles only as many of the IDs as it can in a few milliseconds.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from functools import partial

from felixresp.commands.context import Context
from felixresp.commands.error_texts import EXHAUSTED, CommandError
from felixresp.commands.groups.action_log import log_action
from felixresp.engine.groups import intervention
from felixresp.engine.groups.dlq.limit import blocks_at_limit
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.references import DELREF, delete
from felixresp.engine.ids import MAX_ID, EntryID, format_id
from felixresp.engine.streams.cache import require_resident
from felixresp.engine.streams.nodes import decode_fields
from felixresp.engine.streams.stream import Stream
from felixresp.job_format import ID_FIELDS
from felixresp.protocol.reply import Reply

_BYTES_MAX = 1024 * 1024  # The budget for the nodes and reasons that one call reads.
_NODE_BYTES_MIN = 4096

# A scheduled job that is dead-lettered while earlier jobs still wait becomes a finished
# entry above the group's head. Each of those slows down polls, so they are limited.
_ABOVE_HEAD_MAX = 10_000

# Above this share of maxmemory, the reply tells the client to store no results for the
# jobs. A result takes more memory than its job did, and a full server would stop other
# queues.
_RESULTS_SHARE = 0.75

# This field marks a job of Celery, which keeps results in a backend of its own.
_CELERY_FIELD = b"message"
_TASK_FIELDS = b"task", *ID_FIELDS, b"parent"

_NO_DLQ = b"ERR only a group in mode lease has a dead-letter queue"
_HAS_OTHER_GROUPS = (
    b"ERR the stream's other groups would get a scheduled job now; cancel it instead"
)
_TOO_MANY_ABOVE_HEAD = (
    b"ERR too many scheduled jobs were dead-lettered behind waiting ones: repeat this"
    b" when workers have taken those"
)
_DLQ_FULL = (
    b"ERR the dead-letter queue has no more room: discard dead letters, or raise the"
    b" group's max-dead-letters"
)


class Batch:
    """The jobs that one call changes. Creating a batch may raise NotResident.

    It covers as many of the leading IDs as the read budget allows. Among them it
    selects the jobs in ``state``, or without a state those that are scheduled or await
    a retry or a redelivery.
    """

    def __init__(
        self,
        ctx: Context,
        stream: Stream,
        group: Group | None,
        ids: Sequence[EntryID],
        state: bytes,
    ) -> None:
        self._ctx, self._stream, self._group = ctx, stream, group
        limit, footprint = ctx.settings.maxmemory, ctx.keyspace.footprint
        self._results_fit = not ctx.space.full and not (
            limit and footprint.exceeds(int(limit * _RESULTS_SHARE))
        )

        self._ids = ids = _within_read_budget(stream, group, ids)
        stream.resident_groups()
        require_resident(stream, ids)

        schedule = None if state else stream.schedule
        self._scheduled = schedule.among(ids) if schedule else []
        self._in_stream = {
            id_: entry
            for id_ in ids
            if _applies_to(stream, group, id_, state) and (entry := stream.entry(id_))
        }

    def run(self) -> Reply:
        ctx, group = self._ctx, self._group
        done = self._append_scheduled()
        if group and (ids := [id_ for id_ in self._in_stream if id_ in group.delayed]):
            intervention.end_delays(group, ids, ctx.now_ms)
            done |= {id_: id_ for id_ in ids}
        return self._log_and_reply(
            "ran {} now in", {i: format_id(new) for i, new in done.items()}
        )

    def cancel(self) -> Reply:
        rows = {id_: self._row(id_, b"", one) for id_, one in self._entries().items()}
        if rows:
            self._ctx.at_once(partial(delete, self._stream, list(rows), DELREF))
        return self._log_and_reply("cancelled {} in", rows)

    def dead_letter(self) -> Reply:
        ctx, group = self._ctx, self._group
        if group is None or not group.mode.leases:
            raise CommandError(_NO_DLQ)
        if self._scheduled and len(self._stream.groups) > 1:
            raise CommandError(_HAS_OTHER_GROUPS)

        listed = group.dead_letters.listed
        # Leave room for one more dead letter: a full DLQ stops all deliveries.
        if blocks_at_limit(group):
            room = group.settings.group_max_dead_letters - len(listed) - 1
            self._limit_jobs(room, _DLQ_FULL)
        if self._scheduled and group.entries_up_to_head < self._stream.length:
            room = _ABOVE_HEAD_MAX - len(group.finished_above_head)
            self._limit_jobs(room, _TOO_MANY_ABOVE_HEAD)

        id_by_ticket = self._append_scheduled()
        if id_by_ticket:
            ids, reason = list(id_by_ticket.values()), b"given up by " + ctx.user
            ctx.at_once(
                partial(intervention.dead_letter_new, group, ids, reason, ctx.now_ms)
            )
        intervention.dead_letter(group, list(self._in_stream), ctx.now_ms)

        rows = {}
        for id_, entry in self._entries().items():
            letter = listed[id_by_ticket.get(id_, id_)]
            rows[id_] = self._row(letter.id, letter.reason, entry)
        return self._log_and_reply("dead-lettered {} in", rows)

    def _row(self, id_: EntryID, reason: bytes, entry: bytes) -> Reply:
        return [format_id(id_), reason, _task_fields(entry), int(self._results_fit)]

    def _entries(self) -> dict[EntryID, bytes]:
        """Return the raw entries of all selected jobs, by ID or ticket."""
        return self._in_stream | {one.ticket: one.entry for one in self._scheduled}

    def _limit_jobs(self, count: int, refusal: bytes) -> None:
        """Shorten the batch to its first ``count`` jobs. Raise ``refusal`` if it has
        jobs and there is room for none."""
        jobs = self._entries()
        if len(jobs) <= max(count, 0):
            return
        if count <= 0:
            raise CommandError(refusal)

        first_excluded = [id_ for id_ in dict.fromkeys(self._ids) if id_ in jobs][count]
        self._ids = self._ids[: self._ids.index(first_excluded)]
        included = set(self._ids)
        self._in_stream = {
            id_: entry for id_, entry in self._in_stream.items() if id_ in included
        }
        self._scheduled = [one for one in self._scheduled if one.ticket in included]

    def _append_scheduled(self) -> dict[EntryID, EntryID]:
        """Append the scheduled jobs, and return the new ID for each ticket."""
        if not self._scheduled:
            return {}
        if self._stream.last_id > MAX_ID - len(self._scheduled):
            raise CommandError(EXHAUSTED)

        # Only the first append can raise NotResident, so when at_once() tries again, no
        # job is appended twice.
        append = partial(intervention.append_now, self._stream, self._scheduled)
        return self._ctx.at_once(partial(append, self._ctx.wall_ms))

    def _log_and_reply(self, action: str, rows: dict[EntryID, Reply]) -> Reply:
        """Log the change, and reply with an item for each ID of the batch: its row, or
        nil if the job was not changed."""
        if self._group is not None and self._in_stream:
            self._group.prune_delays(len(rows))

        if rows:
            jobs = f"{len(rows)} jobs"
            if len(rows) == 1:
                jobs = f"job {format_id(next(iter(rows))).decode()}"
            log_action(self._ctx, action.format(jobs), self._stream.key, None)
        return [rows.pop(id_, None) for id_ in self._ids]


def _applies_to(
    stream: Stream, group: Group | None, id_: EntryID, state: bytes
) -> bool:
    """Whether a batch changes this entry, if the stream has it."""
    if not state:
        return group is not None and (id_ in group.delayed or id_ in group.owed)

    # Cancelling deletes the entry for all groups, so no group may be running it.
    if any(id_ in g.pending and g.is_claimed(id_) for g in stream.groups.values()):
        return False
    # A suspended job that was woken, but not yet delivered, counts both as waiting and
    # as suspended.
    if group is not None and id_ in group.owed and group.ended_suspended(id_):
        return True
    return intervention.job_state(group, id_) == state


def _within_read_budget(
    stream: Stream, group: Group | None, ids: Sequence[EntryID]
) -> Sequence[EntryID]:
    """Return as many of the leading IDs as one call may read, and at least one. An ID
    may be an entry's or a ticket, so both the stream's and the schedule's nodes
    count."""
    pages = stream.schedule.pages if stream.schedule else ()
    # The nodes for the IDs from ``low`` to ``high`` are already counted in ``size``.
    counted_nodes, size, low, high = set(), 0, 1, 0
    for count, id_ in enumerate(ids):
        if size >= _BYTES_MAX:
            return ids[:count]
        size += len(group.reason(id_)) if group else 0
        if low <= id_ <= high:
            continue

        at = bisect_left(stream.nodes, id_, key=lambda node: node.last)
        nodes = stream.nodes[at : at + 1]
        at = bisect_left(pages, id_, key=lambda page: page.node.last)
        nodes += [page.node for page in pages[at : at + 1]]

        low, high = id_, MAX_ID
        for node in nodes:
            high = min(high, node.last if node.first <= id_ else node.first - 1)
            if node.first <= id_ and node not in counted_nodes:
                counted_nodes.add(node)
                size += max(node.listpack_bytes, _NODE_BYTES_MIN)
    return ids


def _task_fields(entry: bytes) -> Reply:
    """Return the fields that a client needs to store a task's result, and to notify its
    parent task."""
    fields = decode_fields(entry)
    names = fields[::2]
    if _CELERY_FIELD in names:
        return []
    positions = (2 * names.index(name) for name in _TASK_FIELDS if name in names)
    return [word for at in positions for word in fields[at : at + 2]]
