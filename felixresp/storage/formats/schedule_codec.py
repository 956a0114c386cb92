"""Journal encoding and checkpoint records of scheduled entries and cron schedules."""

from __future__ import annotations

from hashlib import blake2b
from struct import Struct
from typing import Final

from felixresp.engine.changes import (
    Change,
    CronAdvanced,
    CronDeleted,
    CronJob,
    CronSet,
    Scheduled,
    Unscheduled,
)
from felixresp.engine.errors import BadPayload
from felixresp.engine.ids import EntryID
from felixresp.engine.payload.packing import Layout, Reader, pack_id, unpack_id
from felixresp.engine.payload.schedule import pack_job, read_job
from felixresp.engine.scheduling.schedule import Page
from felixresp.engine.streams.nodes import Node
from felixresp.storage.formats.fields import TARGET, Formats, Targets
from felixresp.storage.formats.records import RECORD_VERSION

# --- the journal; each change begins with its kind and the stream

# Ticket, due ms, whether it opens a node; the raw entry.
_SCHEDULED: Final = Layout("BQ16sq?", 1)
_UNSCHEDULED: Final = Layout("BQ16s", 1)  # The node's first ticket; the positions.
_CRON_DELETED: Final = Layout("BQ", 1)  # The name.
_CRON_ADVANCED: Final = Layout("BQqq", 1)  # Next ms, since ms; the name.


def _write_scheduled(c: Scheduled) -> bytes:
    ticket = pack_id(c.ticket)
    return _SCHEDULED.pack(c.KIND, c.target.number, ticket, c.due_ms, c.opens, c.entry)


def _read_scheduled(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    (_, number, id_, due_ms, opens, entry), end = _SCHEDULED.unpack(data, at, len(data))
    return Scheduled(targets.stream(number), unpack_id(id_), due_ms, entry, opens), end


def _write_unscheduled(c: Unscheduled) -> bytes:
    return _UNSCHEDULED.pack(c.KIND, c.target.number, pack_id(c.first), c.positions)


def _read_unscheduled(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    (_, number, first, positions), end = _UNSCHEDULED.unpack(data, at, len(data))
    return Unscheduled(targets.stream(number), unpack_id(first), positions), end


def _write_cron_set(c: CronSet) -> bytes:
    return TARGET.pack(c.KIND, c.target.number) + pack_job(c.job)


def _read_cron_set(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number = TARGET.unpack_from(data, at)
    reader = Reader(data, at + TARGET.size, len(data))
    return CronSet(targets.stream(number), read_job(reader)), reader.at


def _write_cron_deleted(c: CronDeleted) -> bytes:
    return _CRON_DELETED.pack(c.KIND, c.target.number, c.name)


def _read_cron_deleted(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    (_, number, name), end = _CRON_DELETED.unpack(data, at, len(data))
    return CronDeleted(targets.stream(number), name), end


def _write_cron_advanced(c: CronAdvanced) -> bytes:
    return _CRON_ADVANCED.pack(c.KIND, c.target.number, c.next_ms, c.since_ms, c.name)


def _read_cron_advanced(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    fields, end = _CRON_ADVANCED.unpack(data, at, len(data))
    _, number, next_ms, since_ms, name = fields
    return CronAdvanced(targets.stream(number), name, next_ms, since_ms), end


SCHEDULE_FORMATS: Formats = {
    Scheduled: (_write_scheduled, _read_scheduled),
    Unscheduled: (_write_unscheduled, _read_unscheduled),
    CronSet: (_write_cron_set, _read_cron_set),
    CronDeleted: (_write_cron_deleted, _read_cron_deleted),
    CronAdvanced: (_write_cron_advanced, _read_cron_advanced),
}

# --- records

_LAST_RUN: Final = Layout("q")  # Follows a cron schedule; 0.3.0 stored none.

_PAGE: Final = Struct("<B16sQ")  # Version, last ticket, bytes; the due times follow.


def encode_page(last: EntryID, size: int, due_times: bytes) -> bytes:
    return _PAGE.pack(RECORD_VERSION, pack_id(last), size) + due_times


def decode_page(first: bytes, data: bytes) -> Page:
    node = Node(unpack_id(first))
    _, last, node.listpack_bytes = _PAGE.unpack_from(data)
    node.last = unpack_id(last)
    node.ids = node.entries = None
    node.stored = True
    return Page(node, data[_PAGE.size :])


def job_key(name: bytes) -> bytes:
    """Return what follows the stream in a cron record's key: a hash of the name,
    because LMDB limits the length of keys."""
    return blake2b(name, digest_size=16).digest()


def encode_job(job: CronJob) -> bytes:
    return bytes((RECORD_VERSION,)) + pack_job(job) + _LAST_RUN.pack(job.last_ms)


def decode_job(data: bytes) -> CronJob:
    try:
        job = read_job(reader := Reader(data, 1, len(data)))
        return job._replace(last_ms=reader.read(_LAST_RUN)[0]) if reader else job
    except BadPayload:
        raise ValueError(len(data)) from None
