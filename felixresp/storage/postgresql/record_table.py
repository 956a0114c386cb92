"""Checkpoints in PostgreSQL: the same records as in LMDB, as rows.

A checkpoint is one transaction, which checks the epoch only at its end, so it blocks no
commit. It is rolled back if the epoch has changed since its snapshot: another server
may be the primary, or this one may have reloaded without some of those changes.

Checkpoints are incremental, so none is written if the previous one is missing.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Final, TypeVar

from felixresp.config import MiB
from felixresp.engine.evictable import Evictable
from felixresp.engine.groups.group import Group
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.cache import NodeCache
from felixresp.storage.base import NoAnswer, StoreError
from felixresp.storage.checkpoint import image
from felixresp.storage.checkpoint.image import Reader, Rows, WriteFailed, open_record
from felixresp.storage.formats import records
from felixresp.storage.formats.records import State, ValueSnapshot
from felixresp.storage.postgresql.connecting import (
    IDLE_TRANSACTION_S,
    TROUBLE,
    DiskFull,
)
from felixresp.storage.postgresql.failover import read_owner
from felixresp.storage.postgresql.io_thread import IOThread
from felixresp.storage.postgresql.link import Link, Links
from felixresp.storage.postgresql.reserve import Reserve

LOST_CHECKPOINT: Final = "PostgreSQL lost a checkpoint it had confirmed"
_STATE: Final = b"state"
_ROWS: Final = 5000  # Per fetch.
_SWEPT_PREFIXES: Final = 100  # Per statement: thousands of keys may have been dropped.
_WRITE_BYTES: Final = MiB  # Per statement.
_WRITE_SILENCE_S: Final = 5.0
_SLOWEST_BYTES_PER_S: Final = 64 * 1024
_GARBAGE_MAX: Final = 20_000  # Records of dropped keys deleted per checkpoint.
# How long reads are retried. All clients wait meanwhile, and most time out after 5 s.
_READ_S: Final = 3.0
_LOAD_S: Final = 20.0  # The same during recovery.
_READ_SILENCE_S: Final = 1.0

_FETCH: Final = """
select key, value from record
where partition = 0 and part = $1 and key >= $2 and key < $3 order by key limit $4
"""
_GET: Final = """
select key, value from record
where partition = 0 and part = $1 and key = any($2::bytea[])
"""
_PUT: Final = """
insert into record
select 0, * from unnest($1::text[], $2::bytea[], $3::bytea[])
on conflict (partition, part, key) do update set value = excluded.value
"""
_DELETE: Final = """
delete from record using unnest($1::text[], $2::bytea[]) as gone(part, key)
where partition = 0 and record.part = gone.part and record.key = gone.key
"""
_SWEEP: Final = """
delete from record where ctid = any(array(
    select found.ctid
    from unnest($1::text[], $2::bytea[], $3::bytea[]) as span (part, low, high),
    lateral (
        select ctid from record
        where partition = 0 and part = span.part and key >= low and key < high limit $4
    ) as found limit $4))
"""
# This lock lets commits pass, and makes a takeover wait for the checkpoint's end.
_OWNED: Final = """
select from partition where id = 0 and epoch = $1 and node = $2
for key share
"""
_FRAMES: Final = """
select seq, data from frame where partition = 0 and seq >= $1
order by seq limit $2
"""
_IDLE_TIMEOUT: Final = "set local idle_in_transaction_session_timeout = '{}s'"
_CUT: Final = "delete from frame where partition = 0 and seq < $1"

_T = TypeVar("_T")


class RecordTable:
    """``epoch`` returns this server's current epoch; ``on_doubt`` is called, on any
    thread, when the database is not as this server left it."""

    def __init__(
        self,
        links: Links,
        io: IOThread,
        reserve: Reserve,
        epoch: Callable[[], int],
        on_doubt: Callable[[], object],
    ) -> None:
        self.place = links.address.shown
        self.loading = True
        self.reads = Link(links, _READ_SILENCE_S)
        self._write_silence_s = _WRITE_SILENCE_S
        self._links = links
        self._io = io
        self._reserve = reserve
        self._epoch = epoch
        self._on_doubt = on_doubt
        self._known_seq = 0  # Position of the last checkpoint read or written.

    def close(self) -> None:
        self._io.call(_close(self.reads))

    # --- reading

    def read_state(self) -> State | None:
        """None where there is no checkpoint yet."""
        state = self._state(self._fetch(_GET, "state", [_STATE]))
        self._known_seq = _seq(state)
        return state

    async def went_back(self, link: Link) -> bool:
        """Whether the checkpoint that was read or written last is gone, as after a
        restore or the promotion of a lagging standby."""
        known_seq = self._known_seq
        found = await link.fetch(_GET, "state", [_STATE])
        with suppress(StoreError):  # The next checkpoint replaces a damaged state.
            return _seq(self._state(found)) < known_seq
        return False

    def _state(self, found: list[Any]) -> State | None:
        if not found:
            return None
        ((key, data),) = found
        return records.decode_state(open_record(self.place, key, data))

    def load(self, keyspace: Keyspace) -> None:
        """Raises Corrupt, or StoreError for an unknown version."""
        image.load(self._reader(), keyspace)

    def read_groups(self, groups: Iterable[Group]) -> None:
        """Load evicted groups. Raises Corrupt, StoreError."""
        image.read_groups(self._reader(), groups)

    def read(self, stream: int, nodes: Iterable[Evictable], cache: NodeCache) -> None:
        """Bring the nodes' payloads and indexes into memory. Raises Unreadable."""
        wanted = {records.node_key(stream, node.first): node for node in nodes}
        if wanted:
            found = dict(self._fetch(_GET, "payloads", list(wanted)))
            # After a restore a missing node is not damage, and must not be written off.
            if len(found) < len(wanted) and self._read(self.went_back):
                self._on_doubt()
                raise NoAnswer(LOST_CHECKPOINT)
            for key, node in wanted.items():
                data = memoryview(found[key]) if key in found else None
                image.load_node(self.place, key, data, node, cache)

    def read_frames(self, seq: int, count: int) -> list[tuple[int, bytes]]:
        """Up to ``count`` frames, from ``seq`` on."""
        return self._fetch(_FRAMES, seq, count)

    @contextmanager
    def reader(self) -> Iterator[Reader]:
        """A reader of all records. It has no snapshot, so it raises StoreError at the
        end if another server may have written meanwhile."""
        yield self._reader()
        if self._read(read_owner)[0] != self._links.node:
            msg = (
                f"a server took over {self.place} while it was read: stop it, and retry"
            )
            raise StoreError(msg)

    def _reader(self) -> Reader:
        return Reader(self._rows, self.place)

    def _rows(self, name: str, prefix: bytes) -> Rows:
        start, end = prefix, _end(prefix)
        while True:
            found = self._fetch(_FETCH, name, start, end, _ROWS)
            yield from found
            if len(found) < _ROWS:
                return
            start = found[-1][0] + b"\0"  # The next possible key.

    def _fetch(self, query: str, *args: object) -> list[Any]:
        return self._read(lambda link: link.fetch(query, *args))

    def _read(self, job: Callable[[Link], Awaitable[_T]]) -> _T:
        """Run a read, with retries. Raises NoAnswer."""
        budget_s = _LOAD_S if self.loading else _READ_S
        try:
            return self._io.call(self.reads.retry(partial(job, self.reads), budget_s))
        except TROUBLE as trouble:
            msg = f"{self.place} does not answer: {trouble!r}"
            raise NoAnswer(msg) from trouble

    def renew(self) -> None:
        """Nothing to reopen: each checkpoint has its own connection."""

    # --- writing

    def write(
        self,
        state: State,
        values: Iterable[ValueSnapshot],
        dropped: Iterable[tuple[int, bool]],
        pause: Callable[[], None],
    ) -> bool:
        """One checkpoint; ``dropped`` are numbers, and whether of a stream.

        True when garbage is left for the next one. Raises WriteFailed.
        """
        with self._writer(state.epoch, pause) as writer:
            image.write(writer, values, dropped)
            left = writer.sweep()
            writer.put("state", _STATE, records.encode_state(state))
            writer.flush()
            writer.run(_CUT, state.position.seq)
        self._known_seq = state.position.seq
        return left

    def fill(self, reader: Reader) -> None:
        """Copy another store's records into this empty one. Raises WriteFailed."""
        with self._writer(self._epoch(), lambda: None) as writer:
            writer.run(_IDLE_TIMEOUT.format(0))  # The source may be slow.
            image.copy(reader, writer)

    @contextmanager
    def _writer(self, epoch: int, pause: Callable[[], None]) -> Iterator[_Writer]:
        """A writer in a transaction that commits at the end. Raises WriteFailed."""
        link, call = Link(self._links, self._write_silence_s), self._io.call
        try:
            writer = _Writer(link, self._io, pause)
            writer.run("begin")
            # The table stays locked against a restore from here on.
            if call(self.went_back(link)):
                self._on_doubt()
                raise WriteFailed(LOST_CHECKPOINT)
            yield writer
            writer.flush()
            if not writer.fetch(_OWNED, epoch, self._links.node):
                self._on_doubt()
                msg = "another server took over, or a commit lost its connection"
                raise WriteFailed(msg)
            writer.run("commit")
        except Exception as exc:  # Memory may be short too.
            self._write_silence_s = link.silence_s  # A timeout has doubled it.
            if isinstance(exc, DiskFull):
                self._reserve.checkpoint_fits = False
                call(self._reserve.note_full())
            msg = f"cannot write to {self.place}: {str(exc) or repr(exc)}"
            raise WriteFailed(msg) from exc
        else:
            self._reserve.checkpoint_fits = True
            self._write_silence_s = _WRITE_SILENCE_S
        finally:
            call(_close(link))


class _Writer:
    """Batches the puts and deletes of one transaction, and pauses between batches."""

    def __init__(self, link: Link, io: IOThread, pause: Callable[[], None]) -> None:
        self._link = link
        self._io = io
        self._pause = pause
        # The last write to a record wins; None deletes it.
        self._changed: dict[tuple[str, bytes], bytes | None] = {}
        self._bytes = 0

    def put(self, name: str, key: bytes, data: bytes, *, grows: bool = False) -> None:  # noqa: ARG002 - all rows take what they need
        self._change(name, key, records.seal(key, data))

    def delete(self, name: str, key: bytes) -> None:
        self._change(name, key, None)

    def mark_garbage(self, prefix: bytes) -> None:
        self.put("garbage", prefix, bytes((records.RECORD_VERSION,)))

    def _change(self, name: str, key: bytes, data: bytes | None) -> None:
        self._changed[name, key] = data
        self._bytes += len(key) + len(data or b"")
        if self._bytes > _WRITE_BYTES:
            self.flush()
            self._pause()

    def flush(self) -> None:
        if self._bytes > 2 * _WRITE_BYTES:  # A message on its way counts as idle time.
            seconds = IDLE_TRANSACTION_S + self._bytes // _SLOWEST_BYTES_PER_S
            self.run(_IDLE_TIMEOUT.format(seconds))
        gone = [place for place, data in self._changed.items() if data is None]
        if gone:
            self.run(_DELETE, *map(list, zip(*gone, strict=True)))
        put = [(*at, data) for at, data in self._changed.items() if data is not None]
        if put:
            self.run(_PUT, *map(list, zip(*put, strict=True)))
        self._changed.clear()
        self._bytes = 0

    def sweep(self) -> bool:
        """Delete a slice of the garbage; True when there is more."""
        self.flush()
        left = _GARBAGE_MAX
        rows = self.fetch(
            "select key from record where partition = 0 and part = 'garbage'"
        )
        for at in range(0, len(rows), _SWEPT_PREFIXES):
            prefixes = [prefix for (prefix,) in rows[at : at + _SWEPT_PREFIXES]]
            spans = [
                (name, prefix, _end(prefix))
                for prefix in prefixes
                for name in image.names_under(prefix)
            ]
            done = self.run(_SWEEP, *map(list, zip(*spans, strict=True)), left)
            left -= int(done.split()[-1])
            if left <= 0:
                return True
            self._pause()
            for prefix in prefixes:
                self.delete("garbage", prefix)
        return False

    def run(self, query: str, *args: object) -> str:
        return self._io.call(self._link.execute(query, *args, size=self._bytes))

    def fetch(self, query: str, *args: object) -> list[Any]:
        return self._io.call(self._link.fetch(query, *args))


async def _close(link: Link) -> None:
    link.close()


def _seq(state: State | None) -> int:
    return 0 if state is None else state.position.seq


def _end(prefix: bytes) -> bytes:
    """An upper bound for the keys with this prefix."""
    return prefix + b"\xff" * 33
