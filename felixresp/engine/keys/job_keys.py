"""The keys that last as long as a task's job: its ``once`` name, and its steps.

Without them a repeat would add a second job, and a late run would repeat finished steps
or miss an early signal. So such a key does not expire while its job is scheduled,
unfinished or a dead letter. It is checked again every hour, and a name also at each
lookup.

None of this is journaled: a server that restarts or takes over finds the key due, at
once or within the hour, and checks it.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Callable
from contextlib import suppress
from operator import attrgetter
from typing import Final, NamedTuple

from felixresp.engine.collections.hash_value import Hash
from felixresp.engine.errors import NotResident
from felixresp.engine.groups.lanes.fields import value_of
from felixresp.engine.ids import EntryID, InvalidID, parse_id
from felixresp.engine.keys.databases import Database
from felixresp.engine.streams import job_ids
from felixresp.engine.streams.gaps import may_be_deleted
from felixresp.engine.streams.nodes import Node, View
from felixresp.engine.streams.stream import Stream
from felixresp.engine.strings.string_value import String
from felixresp.engine.value import Value
from felixresp.job_format import GROUP, name_key, read_name_value

Load = Callable[[NotResident], bool]  # Returns False if the store has failed.

RECHECK_MS: Final = 3_600_000
_GROUP: Final = GROUP.encode()
# The first group of both patterns is the stream's key, which is in braces unless it has
# a hash tag.
_NAME: Final = re.compile(rb"([^}]*\}.*):once:[0-9a-f]{32}", re.DOTALL)
# The atomic group tries only the first ":result:". If that fails, so would all others.
_STEPS: Final = re.compile(rb"(?>([^}]*\}.*?):result:)(.+?):steps(?=:|\Z)", re.DOTALL)
_NAME_END_BYTES: Final = 37  # "once:" and the digest.
_LETTER_O: Final = 111
_KEY_BYTES_MAX: Final = 4096  # A longer key could take _STEPS too long.
_NAME_VALUE_BYTES_MAX: Final = 2000

# One check reads and loads only this much, so that other clients do not wait for long.
_NODES_MAX: Final = 64
_LOADS_MAX: Final = 4
# The costs of a check, where removing one expired key costs 1.
_KEY_COST, _NODE_COST, _LOAD_COST = 3, 15, 100
_SKIPS_PER_COST: Final = 20

_last = attrgetter("last")


class _Job(NamedTuple):
    """What a key tells of its job."""

    key_prefix: bytes
    job_id: bytes
    entry_id: EntryID  # 0 if the job has not begun a step.
    is_ticket: bool  # The job gets another entry ID when it comes due.


class _ReadLimitReached(Exception):
    """The check has read as much as it may. The next one continues from there."""


def may_be_job_key(value: Value) -> bool:
    """Rule out nearly all other keys, cheaply."""
    key = value.key
    if type(value) is String:
        # Test one byte first. A search of each key would slow the expiry by a tenth.
        at = len(key) - _NAME_END_BYTES
        return at >= 0 and key[at] == _LETTER_O and key.find(b":once:") >= 0
    return type(value) is Hash and key.find(b":steps") >= 0


def has_job_key_form(key: bytes) -> bool:
    return len(key) <= _KEY_BYTES_MAX and bool(
        _NAME.fullmatch(key) or _STEPS.match(key)
    )


class JobCheck:
    """One check whether a key's job can still run. In doubt, the key is kept."""

    def __init__(self, database: Database, load: Load | None) -> None:
        self.cost = _KEY_COST
        self._database = database
        self._load = load
        self._nodes_read = 0
        self._recheck_ms = RECHECK_MS

    def keep_for_job(self, value: Value, wall_ms: int) -> bool:
        """Postpone a due key's expiry and return True, unless its job has ended."""
        if not self.may_have_job(value):
            return False
        self._database.forget_expiry(value)
        value.expires_at_ms = wall_ms + self._recheck_ms
        self._database.note_expiry(value)
        # Steps must not end with their job: a cancel reads them afterwards, for the
        # job's children.
        value.is_kept_name = type(value) is String
        return True

    def may_have_job(self, value: Value) -> bool:
        job = _job_of(self._database, value)
        stream = self._stream_of(job) if job else None
        if job is None or stream is None:
            return False

        with suppress(_ReadLimitReached):
            for _ in range(_LOADS_MAX):
                try:
                    return self._has_job(value, stream, job)
                except NotResident as missing:
                    self.cost += _LOAD_COST
                    if self._load is None or not self._load(missing):
                        return True
        self._recheck_ms = 1  # The check is undecided, so continue it soon.
        return True

    def _stream_of(self, job: _Job) -> Stream | None:
        for key in job.key_prefix, job.key_prefix[1:-1]:
            stream = self._database.get(key)
            if isinstance(stream, Stream) and _GROUP in stream.groups:
                return stream
        return None

    def _has_job(self, value: Value, stream: Stream, job: _Job) -> bool:
        """Raises NotResident and _ReadLimitReached."""
        if not job.entry_id:  # The hash has only early signals.
            return self._is_found_by_id(value, stream, job.job_id)
        if not job.is_ticket:
            return _can_run(stream, job.entry_id)

        entries = self._database.job_entries
        if value not in entries:
            if _is_scheduled(stream, job.entry_id):
                return True
            self._read_names(stream)
            # A name that a copy has brought after its entry was read is not noted.
            if stream.has_lacked_name and value not in entries:
                entries[value] = self._search(stream, job.job_id)
        entry_id = entries.get(value, 0)
        return entry_id != 0 and _can_run(stream, entry_id)

    def _is_found_by_id(self, value: Value, stream: Stream, job_id: bytes) -> bool:
        """Look where the job was found last time, and search if it has left."""
        entries = self._database.job_entries
        if not _is_queued(stream, entries.get(value, 0)):
            entries[value] = self._search(stream, job_id)
        return entries[value] != 0

    def _read_names(self, stream: Stream) -> None:
        """Note the entry of each named job that has come due since the last call.

        A search for each name would take quadratic time in a backlog of such jobs.
        """
        nodes = stream.nodes
        at = bisect_right(nodes, stream.names_read_until, key=_last)
        while at < len(nodes):
            node = nodes[at]
            self._begin_reading(stream, nodes, at)
            if node.payload is None or node.payload.find(b"\nonce\r") >= 0:
                view = View(node)
                for position in range(
                    view.position(stream.names_read_until), node.count
                ):
                    self._note_name(stream, view.ids[position], view.entry(position))
            stream.names_read_until = node.last
            at += 1

    def _note_name(self, stream: Stream, id_: EntryID, entry: bytes) -> None:
        if not (name := value_of(entry, b"once")):
            return
        self.cost += _KEY_COST
        key = name_key(stream.key.decode("latin-1"), value_of(entry, b"task"), name)
        value = self._database.get(key.encode("latin-1"))
        if value is None:
            stream.has_lacked_name = stream.has_lacked_name or _can_run(stream, id_)
            return
        # The name may have been freed, and belong to another job now.
        job = _job_of(self._database, value)
        if job and job.is_ticket and job.job_id == value_of(entry, b"id"):
            self._database.job_entries[value] = id_

    def _search(self, stream: Stream, job_id: bytes) -> EntryID:
        """Return the ticket or entry ID of the job with this job ID, or 0."""
        pages = stream.schedule.pages if stream.schedule is not None else []
        nodes = [page.node for page in pages] + stream.nodes
        self.cost += len(nodes) // _SKIPS_PER_COST

        sought = job_ids.id_hash(job_id)
        for at, node in enumerate(nodes):
            if job_ids.lacks_id(node, sought):
                continue
            self._begin_reading(stream, nodes, at)
            job_ids.hash_ids(stream, node)
            if not job_ids.lacks_id(node, sought):
                view = View(node)
                for position, id_ in enumerate(view.ids):
                    entry = view.entry(position)
                    if value_of(entry, b"id") == job_id and _is_queued(stream, id_):
                        return id_
        return 0

    def _begin_reading(self, stream: Stream, nodes: list[Node], at: int) -> None:
        if self._nodes_read >= _NODES_MAX:
            raise _ReadLimitReached
        job_ids.require_first(stream, nodes[at : at + job_ids.READ_NODES])
        self._nodes_read += 1
        self.cost += _NODE_COST


def _job_of(database: Database, value: Value) -> _Job | None:
    """Return None for a key that only looks like a job's."""
    if len(value.key) > _KEY_BYTES_MAX:
        return None
    try:
        if isinstance(value, String) and (found := _NAME.fullmatch(value.key)):
            note = value.slice(0, _NAME_VALUE_BYTES_MAX).decode("latin-1")
            entry_text, job_id, is_ticket = read_name_value(note)
            entry_id = parse_id(entry_text.encode("latin-1"))
            return _Job(found[1], job_id.encode("latin-1"), entry_id, is_ticket)

        if isinstance(value, Hash) and (found := _STEPS.match(value.key)):
            # A join's hash has no entry, but its key begins with that of the steps.
            entry = _entry_in(value) or _entry_in(database.get(found[0]))
            return _Job(found[1], found[2], parse_id(entry) if entry else 0, False)
    except InvalidID:
        pass
    return None


def _entry_in(steps: Value | None) -> bytes | None:
    return steps.get(b"entry", 0) if isinstance(steps, Hash) else None


def _is_queued(stream: Stream, id_: EntryID) -> bool:
    """Like _can_run(), for an ID that may be a ticket, or 0."""
    if _is_scheduled(stream, id_):
        return True
    return stream.contains(id_) and _can_run(stream, id_)


def _is_scheduled(stream: Stream, ticket: EntryID) -> bool:
    return stream.schedule is not None and stream.schedule.due_ms(ticket) is not None


def _can_run(stream: Stream, id_: EntryID) -> bool:
    """Tell whether an entry is unfinished or a dead letter. Raises NotResident."""
    group = stream.group(_GROUP)
    assert group is not None
    if id_ in group.pending or id_ in group.dead_letters.listed:
        return True
    if not group.is_new(id_):
        return False
    return not may_be_deleted(stream, id_) or stream.contains(id_)
