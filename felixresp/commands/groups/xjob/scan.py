"""Scan a queue of any size for jobs, a node at a time.

Each scan visits jobs in the order of a number, their rank, which is usually the ID. Its
``position`` is the lowest rank not yet visited, or None at the end. A job that keeps
its state throughout is visited exactly once.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from typing import NamedTuple

from felixresp.commands.error_texts import NO_KEY_FIELD, CommandError
from felixresp.engine.due import NEVER
from felixresp.engine.errors import NotResident
from felixresp.engine.groups.cancelling import cancelling_entry, kept_key
from felixresp.engine.groups.dlq.reasons import pattern_id, pattern_of
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.intervention import (
    CANCELLING,
    DEAD,
    RETRYING,
    RUNNING,
    SUSPENDED,
    WAITING,
    job_reason,
    job_state,
)
from felixresp.engine.groups.lanes.fields import lane_key, value_of
from felixresp.engine.ids import MAX_ID, EntryID
from felixresp.engine.scheduling.schedule import Page
from felixresp.engine.streams import job_ids
from felixresp.engine.streams.nodes import Node, View, decode_fields
from felixresp.engine.streams.stream import Stream
from felixresp.text.spellings import has_text

ALL = b"all"
# Work is counted in bytes read. Other operations count as this many bytes.
_NODE_COST, _ENTRY_COST, _ID_COST = 4096, 256, 16
PATTERN_COST = 8192
_TASK_BYTES = 1000
_PENDING_STEP = 1000
_SKIP_NODES_MAX = 1000  # The nodes that one step skips by their hashes.
# The work of one step of ScanByDue's pass. Most pages are ruled out by their earliest
# due time, so a step covers many pages.
_RANKING_STEP = 64 * 1024
_SORTED_MAX = 10_000  # Sorting more IDs than this would stall other clients.
# A rank of ScanByDue is: due time << 136 | the page's first ticket << 8 | position.
_POSITION_BITS, _DUE_SHIFT = 8, 136


class Job(NamedTuple):
    id: EntryID
    entry: bytes
    due_ms: int = 0  # 0 unless the entry is scheduled.


class Filter(NamedTuple):
    text: bytes = b""
    task: bytes | None = None
    pattern: bytes | None = None  # The pattern of the reason, or its ID.
    reasons: bool = False  # REASONS: match reasons for waiting and running jobs too.
    is_id: bool = False  # The text is the whole value of an ID field.
    escaped: bytes = b""  # ``text`` with JSON's escapes, which matches too; or empty.
    key: bytes | None = None  # The whole value of the group's key field.


def task_of(entry: bytes) -> bytes:
    return value_of(entry, b"task")[:_TASK_BYTES]


def is_of_task(entry: bytes, task: bytes) -> bool:
    task = task[:_TASK_BYTES]
    return task in entry and task == task_of(entry)


def key_field_of(group: Group | None) -> bytes:
    """Return the field that the option KEY compares. Raises CommandError."""
    if group is None or group.limits is None or not group.limits.key_field:
        raise CommandError(NO_KEY_FIELD)
    return group.limits.key_field


def may_have_key(payload: bytes | None, key: bytes | None) -> bool:
    """Whether a node may have an entry with this ordering key, judging by one search of
    its payload. Without a key or a payload, it may."""
    return not key or payload is None or b"\n%b\r" % key in payload


class Scan:
    """Scans the stream's entries that are in one state and pass a filter, by ID."""

    def __init__(
        self, position: int, state: bytes, filter_: Filter, count: int
    ) -> None:
        self.position: int | None = position
        self.work = 0
        self.wanted = count  # Jobs still to be found.

        self._state = state
        self._text, self._task, self._pattern, reasons, self._is_id, *_ = filter_
        self._escaped = filter_.escaped
        self._key = filter_.key
        self._key_field = b""
        # What to search for in raw RESP. An ID is searched with its delimiters, because
        # a short one, such as an order's number, is part of some value in every node.
        self._raw_text = b"\n%b\r" % self._text if self._is_id else self._text
        self._id_hash = (
            job_ids.id_hash(self._text) if self._is_id and self._text else b""
        )
        self._reads_reasons = reasons or state in (RETRYING, SUSPENDED, DEAD)

        # For each reason seen so far, whether it has the filter's pattern.
        self._has_pattern: dict[bytes, bool] = {}
        # The next pending ID. It is cached, as finding it may skip many finished IDs.
        self._next_pending = -1
        self._sorted_ids: list[EntryID] | None = None

    def read_key_field(self, group: Group | None) -> None:
        """Call this before each step, as settings may change. Raises CommandError."""
        if self._key is not None:
            self._key_field = key_field_of(group)

    def advance(self, stream: Stream, group: Group | None, start: int) -> Sequence[Job]:
        """Visit one node from ``start`` on, and return its matching jobs. Raises
        NotResident before the position has moved."""
        start = self._next_candidate(group, start)
        at = bisect_left(stream.nodes, start, key=lambda node: node.last)
        if at == len(stream.nodes):
            self.position = None
            return ()

        if self._id_hash and self._skips(
            stream, lambda count: stream.nodes[at : at + count]
        ):
            return ()

        node, jobs = stream.nodes[at], []
        has_reasons = self._reads_reasons and self._may_have_reasons(group, node)
        may_match = self._may_have_text(stream, node) or has_reasons
        if may_match and may_have_key(node.payload, self._key):
            view = stream.view(node)
            for position in range(view.position(start), node.count):
                id_ = view.ids[position]
                if view.is_live(position) and self._has_state(group, id_):
                    reason = job_reason(group, id_) if group and has_reasons else b""
                    if self._matches(entry := view.entry(position), reason):
                        jobs.append(Job(id_, entry))
        return self._move_past(node, jobs)

    def _skips(self, stream: Stream, next_nodes: Callable[[int], list[Node]]) -> bool:
        """Move the position past the leading nodes that lack the sought job ID, and
        tell whether there were any. Raises NotResident."""
        nodes = next_nodes(job_ids.READ_NODES)
        if not job_ids.lacks_id(nodes[0], self._id_hash):
            job_ids.require_first(stream, nodes)
            job_ids.hash_ids(stream, nodes[0])
            return False

        nodes = next_nodes(_SKIP_NODES_MAX)
        count = job_ids.count_lacking(nodes, self._id_hash)
        self.position = nodes[count - 1].last + 1
        self.work += count * _ID_COST
        return True

    def _next_candidate(self, group: Group | None, start: EntryID) -> EntryID:
        """Return a lower bound for the next ID in the scan's state, so that nodes
        without such jobs are skipped. MAX_ID + 1 means that there is none."""
        if group is None:
            return start if self._state in (ALL, WAITING) else MAX_ID + 1
        if self._state == ALL:
            return start
        if self._state == DEAD:
            letter = next(group.dead_letters.between(start, MAX_ID), None)
            return MAX_ID + 1 if letter is None else letter.id
        if self._state == WAITING:
            masks = group.passed_over.masks
            at = bisect_left(masks, start, key=lambda mask: mask.node.last)
            first_new = masks[at].first if at < len(masks) else group.head + 1
            return max(start, min(first_new, next(group.owed_from(start), first_new)))
        return self._next_pending_candidate(group, start)

    def _next_pending_candidate(self, group: Group, start: EntryID) -> EntryID:
        ids: Iterable[EntryID]
        if self._state in (RUNNING, CANCELLING):
            ids, count = group.claimed(), group.in_flight - len(group.delayed)
        else:
            ids = group.delayed if self._state == RETRYING else group.suspended
            count = len(ids)
        if not count:
            return MAX_ID + 1

        # Fast path: sorting the few IDs in this state is quicker than a walk through
        # the pending entries, which has to skip many suspended ones.
        if count < min(len(group.suspended), _SORTED_MAX):
            if self._sorted_ids is None:
                self._sorted_ids = sorted(ids)
            at = bisect_left(self._sorted_ids, start)
            return self._sorted_ids[at] if at < len(self._sorted_ids) else MAX_ID + 1

        seen, id_ = 0, start
        for id_ in islice(group.pending_from(start), _PENDING_STEP):
            if job_state(group, id_) == self._state:
                return id_
            seen += 1
            self.work += 4 * _ID_COST
        return id_ if seen == _PENDING_STEP else MAX_ID + 1

    def _has_state(self, group: Group | None, id_: EntryID) -> bool:
        return self._state == ALL or self._state == job_state(group, id_)

    def _may_have_reasons(self, group: Group | None, node: Node) -> bool:
        """Whether an entry of the node may have a reason: it is pending or dead."""
        if group is None:
            return False
        # Except in a scan of ALL or WAITING, _next_candidate() has already chosen the
        # node because it has such an entry.
        if self._state not in (ALL, WAITING):
            return True

        if self._next_pending < node.first:
            self._next_pending = next(group.pending_from(node.first), MAX_ID + 1)
        letters = group.dead_letters.between(node.first, node.last)
        return self._next_pending <= node.last or next(letters, None) is not None

    def _may_have_text(self, stream: Stream, node: Node) -> bool:
        """Whether the text may occur in the node. One search of the whole payload rules
        out most nodes. Raises NotResident."""
        if not node.resident:
            raise NotResident(stream, [node])
        self.work += _NODE_COST + node.listpack_bytes
        payload = node.payload
        return payload is None or has_text(payload, self._raw_text, self._escaped)

    def _matches(self, entry: bytes, reason: bytes = b"") -> bool:
        self.work += _ENTRY_COST + len(reason)
        if self._task is not None and not is_of_task(entry, self._task):
            return False
        if self._key is not None and not self._has_key(entry, self._key):
            return False

        if self._pattern is not None and reason not in self._has_pattern:
            self.work += PATTERN_COST
            pattern = pattern_of(reason)
            self._has_pattern[reason] = self._pattern in (pattern, pattern_id(pattern))
        if not self._has_pattern.get(reason, True):
            return False

        if self._is_id:
            return self._raw_text in entry and self._has_id(entry)
        if not self._text or self._has_text(reason):
            return True
        # A hit in the raw entry may be in its ID or in RESP's length prefixes, so
        # confirm it in the decoded fields.
        return self._has_text(entry) and any(map(self._has_text, decode_fields(entry)))

    def _has_text(self, data: bytes) -> bool:
        return has_text(data, self._text, self._escaped)

    def _has_key(self, entry: bytes, key: bytes) -> bool:
        return key == value_of(entry, self._key_field)

    def _has_id(self, entry: bytes) -> bool:
        return self._text == value_of(entry, b"id")

    def _move_past(self, node: Node, jobs: Sequence[Job]) -> Sequence[Job]:
        """Move the position past the node, and return its jobs. If it has more jobs
        than ``wanted``, return only that many, and stop after the last one returned."""
        self.work += node.count * _ID_COST
        is_whole, jobs = len(jobs) <= self.wanted, jobs[: self.wanted]
        self.position = (node.last if is_whole else jobs[-1].id) + 1
        self.wanted -= len(jobs)
        return jobs


class ScanCancelling(Scan):
    """Scans the cancelling jobs that pass a filter, by ID. Their entries were deleted
    from the stream, so it reads the partial copies that the group keeps."""

    # The lane key of the job being visited. The copy of its entry may lack the key
    # field, so the option KEY is compared with this.
    _lane_key = b""

    def advance(self, stream: Stream, group: Group | None, start: int) -> Sequence[Job]:  # noqa: ARG002
        id_ = self._next_candidate(group, start)
        self.position = id_ + 1 if id_ < MAX_ID else None
        self.work += _ENTRY_COST
        entry = cancelling_entry(group, id_)
        self._lane_key = kept_key(group, id_) if group else b""
        if entry is None or not self._matches(entry):
            return ()
        self.wanted -= 1
        return [Job(id_, entry)]

    def _has_key(self, entry: bytes, key: bytes) -> bool:  # noqa: ARG002
        return lane_key(key) == self._lane_key


class ScanByTicket(Scan):
    """Scans the scheduled entries that pass a filter, by ticket."""

    def advance(self, stream: Stream, group: Group | None, start: int) -> Sequence[Job]:  # noqa: ARG002
        pages = _pages(stream)
        at = bisect_left(pages, start, key=lambda page: page.node.last)
        if at == len(pages):
            self.position = None
            return ()

        if self._id_hash and self._skips(
            stream, lambda count: [page.node for page in pages[at : at + count]]
        ):
            return ()

        page, jobs = pages[at], []
        may_match = self._may_have_text(stream, page.node)
        if may_match and may_have_key(page.node.payload, self._key):
            view = View(page.node)
            jobs = [
                Job(view.ids[position], view.entry(position), page.due_times[position])
                for position in page.positions()
                if view.ids[position] >= start and self._matches(view.entry(position))
            ]
        return self._move_past(page.node, jobs)


class ScanByDue(Scan):
    """Scans the scheduled entries, soonest first.

    One pass over the due times, which are always in memory, finds the lowest ranks;
    only their entries are read. A rank combines the due time, the first ticket of the
    entry's page, and its position in that page.
    """

    def __init__(
        self, position: int, state: bytes, filter_: Filter, count: int
    ) -> None:
        super().__init__(position, state, filter_, count)
        self._next_page: EntryID | None = 0  # None once the pass is over.
        self._ranks: list[int] = []  # The lowest ranks found so far, ascending.
        # Once there are enough ranks, the due time of the last. Entries due then or
        # later need not be ranked.
        self._cutoff_ms = NEVER

    def advance(self, stream: Stream, group: Group | None, start: int) -> Sequence[Job]:  # noqa: ARG002
        """Continue the pass over the due times. Once it is over, read one job."""
        pages = _pages(stream)
        if self._next_page is not None:
            at, step_end = _page_from(pages, self._next_page), self.work + _RANKING_STEP
            while at < len(pages) and self.work < step_end:
                if pages[at].due_ms < self._cutoff_ms:
                    self._rank_page(pages[at], start)
                self.work += _ENTRY_COST
                at += 1
            self._next_page = pages[at].node.first if at < len(pages) else None
            return ()

        jobs = self._read_job(stream, self._ranks[0]) if self._ranks else ()
        del self._ranks[:1]
        self.position = self._ranks[0] if self._ranks else None
        self.wanted -= 1
        return jobs

    def _rank_page(self, page: Page, start: int) -> None:
        """Merge the page's entries into the lowest ranks. One more rank than wanted is
        kept, to serve as the cursor for the next call."""
        ranks, start_ms, cutoff_ms = self._ranks, start >> _DUE_SHIFT, self._cutoff_ms
        first = page.node.first << _POSITION_BITS
        found = [
            due_ms << _DUE_SHIFT | first | position
            for position, due_ms in enumerate(page.due_times)
            if start_ms <= due_ms < cutoff_ms
        ]
        self.work += _ID_COST * (len(page.due_times) + 4 * len(found))

        if found := [rank for rank in found if rank >= start]:
            self.work += _ID_COST * len(ranks)
            self._ranks = sorted(ranks + found)[: self.wanted + 1]
            if len(self._ranks) > self.wanted:
                self._cutoff_ms = self._ranks[-1] >> _DUE_SHIFT

    def _read_job(self, stream: Stream, rank: int) -> Sequence[Job]:
        """Return the job of this rank, or nothing if it has left the schedule
        meanwhile. Raises NotResident."""
        first, position = divmod(rank % (1 << _DUE_SHIFT), 1 << _POSITION_BITS)
        pages, due_ms = _pages(stream), rank >> _DUE_SHIFT
        at = _page_from(pages, first)
        if at == len(pages) or pages[at].node.first != first:
            return ()
        node = pages[at].node
        if position >= node.count or pages[at].due_times[position] != due_ms:
            return ()

        # Called only to count the work, and to raise NotResident if the node is
        # evicted.
        self._may_have_text(stream, node)
        return [Job(node.id_at(position), node.entry_at(position), due_ms)]


def _pages(stream: Stream) -> Sequence[Page]:
    return stream.schedule.pages if stream.schedule else ()


def _page_from(pages: Sequence[Page], ticket: EntryID) -> int:
    return bisect_left(pages, ticket, key=lambda page: page.node.first)
