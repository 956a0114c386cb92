"""Journal encoding of stream changes and of idempotent producers' state."""

from __future__ import annotations

from collections.abc import Callable
from struct import Struct
from typing import Final

from felixresp.build_info import COMPILED
from felixresp.config import RETENTIONS
from felixresp.engine.changes import (
    Appended,
    Change,
    Deleted,
    Lost,
    ProducersSet,
    Remembered,
    Repeated,
    StreamConfigured,
    StreamSet,
    Thinned,
    Trimmed,
    UniqueSet,
)
from felixresp.engine.errors import UnknownTag
from felixresp.engine.ids import EntryID
from felixresp.engine.payload.packing import pack_id, unpack_id
from felixresp.engine.streams.producers import History, Tracked
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.stream_settings import StreamSettings
from felixresp.engine.streams.unique import DIGEST_BYTES
from felixresp.storage.formats.fields import (
    TARGET,
    Formats,
    Targets,
    clamp_time,
    read_ids,
    read_texts,
    write_ids,
    write_target,
)

if COMPILED:
    from felixresp import native

_KIND: Final = Appended.KIND  # A class lookup would cost as much as the packing.
# Fields: kind, stream, id, listpack bytes, whether it opens a node, and entry length.
_APPENDED: Final = Struct("<BQ16sQ?Q")


def _pack_appended(
    kind: int, stream: int, id_: EntryID, size: int, opens: bool, entry: bytes
) -> bytes:
    return _APPENDED.pack(kind, stream, pack_id(id_), size, opens, len(entry)) + entry


pack_appended: Final[Callable[[int, int, EntryID, int, bool, bytes], bytes]] = (
    native.pack_appended if COMPILED else _pack_appended
)


def write_appended(c: Appended) -> bytes:
    return pack_appended(_KIND, c.target.number, c.id, c.size, c.opens, c.entry)


def _read_appended(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number, id_, size, opens, length = _APPENDED.unpack_from(data, at)
    at += _APPENDED.size
    end = at + length
    entry = data[at:end]
    stream = targets.stream(number)
    return Appended(stream, unpack_id(id_), entry, size, opens), end


def _read_deleted(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    number, ids, end = read_ids(data, at)
    return Deleted(targets.stream(number), tuple(ids)), end


def _read_thinned(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    number, ids, end = read_ids(data, at)
    return Thinned(targets.stream(number), tuple(ids)), end


_ONE_ID: Final = Struct("<BQ16s")  # Fields: kind, stream and one id.


def _write_trimmed(c: Trimmed) -> bytes:
    return _ONE_ID.pack(c.KIND, c.target.number, pack_id(c.before))


def _read_trimmed(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number, before = _ONE_ID.unpack_from(data, at)
    return Trimmed(targets.stream(number), unpack_id(before)), at + _ONE_ID.size


def _write_lost(c: Lost) -> bytes:
    """Encode a separate change for each lost node."""
    head = TARGET.pack(c.KIND, c.target.number)
    return head + head.join([pack_id(first) for first in c.firsts])


def _read_lost(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    """Read consecutive Lost changes of one stream as one, which is faster to apply."""
    _, number = TARGET.unpack_from(data, at)
    head, firsts = data[at : at + TARGET.size], []
    while data.startswith(head, at):
        firsts.append(unpack_id(_ONE_ID.unpack_from(data, at)[2]))
        at += _ONE_ID.size
    return Lost(targets.stream(number), tuple(firsts)), at


# Fields: kind, stream, last id, entries added and max deleted id.
_STREAM_SET: Final = Struct("<BQ16sQ16s")


def _write_stream_set(c: StreamSet) -> bytes:
    last, deleted = pack_id(c.last_id), pack_id(c.max_deleted_id)
    return _STREAM_SET.pack(c.KIND, c.target.number, last, c.entries_added, deleted)


def _read_stream_set(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number, last, added, deleted = _STREAM_SET.unpack_from(data, at)
    stream = targets.stream(number)
    change = StreamSet(stream, unpack_id(last), added, unpack_id(deleted))
    return change, at + _STREAM_SET.size


# --- settings, which records.py writes too, and unique values

# Fields: retention, max backlog, and the lengths of due field and unique field.
_SETTINGS: Final = Struct("<BQBB")
# Fields: kind, stream, digest, id, and how many stale digests follow.
_UNIQUE_SET: Final = Struct("<BQ16s16sB")


def encode_stream_settings(settings: StreamSettings) -> bytes:
    due, unique, retention, backlog, _ = settings
    fixed = _SETTINGS.pack(RETENTIONS.index(retention), backlog, len(due), len(unique))
    return fixed + due + unique


def decode_stream_settings(data: bytes, at: int) -> tuple[StreamSettings, int]:
    """Return the settings that start at ``at``, and the end offset."""
    retention, backlog, *lengths = _SETTINGS.unpack_from(data, at)
    (due, unique), end = read_texts(data, at + _SETTINGS.size, lengths)
    if retention >= len(RETENTIONS):
        raise UnknownTag(retention, "retention")
    return StreamSettings(due, unique, RETENTIONS[retention], backlog), end


def _write_configured(c: StreamConfigured) -> bytes:
    data = TARGET.pack(c.KIND, c.target.number) + encode_stream_settings(c.settings)
    return data + _explicit_mark(c.target) if c.settings.explicit_limits else data


def _explicit_mark(stream: Stream) -> bytes:
    """Return the mark that follows a stream's settings if their retention LIMITS was
    chosen explicitly.

    The mark is a Thinned without IDs. No trim writes that.
    """
    return write_ids(Thinned(stream, ()))


def _read_configured(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number = TARGET.unpack_from(data, at)
    settings, end = decode_stream_settings(data, at + TARGET.size)
    stream = targets.stream(number)
    mark = _explicit_mark(stream)
    if data.startswith(mark, end):
        settings, end = settings._replace(explicit_limits=True), end + len(mark)
    return StreamConfigured(stream, settings), end


def _write_unique_set(c: UniqueSet) -> bytes:
    number, id_ = c.target.number, pack_id(c.id)
    fixed = _UNIQUE_SET.pack(c.KIND, number, c.digest, id_, len(c.stale))
    return fixed + b"".join(c.stale)


def _read_unique_set(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number, digest, id_, count = _UNIQUE_SET.unpack_from(data, at)
    stale, end = read_texts(data, at + _UNIQUE_SET.size, [DIGEST_BYTES] * count)
    return UniqueSet(targets.stream(number), digest, unpack_id(id_), tuple(stale)), end


# --- idempotent producers; records.py writes these parts too

# Fields: id, since ms, and the lengths of producer and ID.
_TRACKED: Final = Struct("<16sqQQ")
# Fields: seconds, IDs per producer, added, duplicates and how many IDs follow.
_HISTORY: Final = Struct("<IIQQI")


def encode_tracked(tracked: Tracked) -> bytes:
    pid, iid, id_, since_ms = tracked
    fixed = _TRACKED.pack(pack_id(id_), clamp_time(since_ms), len(pid), len(iid))
    return b"".join((fixed, pid, iid))


def decode_tracked(data: bytes, at: int) -> tuple[Tracked, int]:
    """Return the idempotent ID that starts at ``at``, and the end offset."""
    id_, since_ms, *lengths = _TRACKED.unpack_from(data, at)
    (pid, iid), end = read_texts(data, at + _TRACKED.size, lengths)
    return Tracked(pid, iid, unpack_id(id_), since_ms), end


def encode_history(history: History) -> bytes:
    counters = history.duration_s, history.iids_max, history.added, history.duplicates
    head = _HISTORY.pack(*counters, len(history.tracked))
    return b"".join((head, *map(encode_tracked, history.tracked)))


def decode_history(data: bytes, at: int) -> tuple[History, int]:
    """Return the history that starts at ``at``, and the end offset."""
    duration_s, iids_max, added, duplicates, count = _HISTORY.unpack_from(data, at)
    at += _HISTORY.size
    tracked = []
    for _ in range(count):
        item, at = decode_tracked(data, at)
        tracked.append(item)
    return History(duration_s, iids_max, added, duplicates, tracked), at


def _write_remembered(c: Remembered) -> bytes:
    return TARGET.pack(c.KIND, c.target.number) + encode_tracked(c.tracked)


def _read_remembered(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number = TARGET.unpack_from(data, at)
    tracked, end = decode_tracked(data, at + TARGET.size)
    return Remembered(targets.stream(number), tracked), end


def _read_repeated(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number = TARGET.unpack_from(data, at)
    return Repeated(targets.stream(number)), at + TARGET.size


def _write_producers_set(c: ProducersSet) -> bytes:
    return TARGET.pack(c.KIND, c.target.number) + encode_history(c.history)


def _read_producers_set(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number = TARGET.unpack_from(data, at)
    history, end = decode_history(data, at + TARGET.size)
    return ProducersSet(targets.stream(number), history), end


STREAM_FORMATS: Formats = {
    Appended: (write_appended, _read_appended),
    Deleted: (write_ids, _read_deleted),
    Thinned: (write_ids, _read_thinned),
    Trimmed: (_write_trimmed, _read_trimmed),
    Lost: (_write_lost, _read_lost),
    StreamSet: (_write_stream_set, _read_stream_set),
    StreamConfigured: (_write_configured, _read_configured),
    UniqueSet: (_write_unique_set, _read_unique_set),
    Remembered: (_write_remembered, _read_remembered),
    Repeated: (write_target, _read_repeated),
    ProducersSet: (_write_producers_set, _read_producers_set),
}
