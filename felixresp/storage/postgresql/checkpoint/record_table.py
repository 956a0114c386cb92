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
from itertools import islice
from typing import Any, Final

from felixresp.config import MiB
from felixresp.engine.collections.deltas import DeltaSnapshot
from felixresp.engine.groups.group import Group
from felixresp.storage.base import NoAnswer, StoreError
from felixresp.storage.checkpoint import image
from felixresp.storage.checkpoint.image import Pause, Reader, WriteFailed, open_record
from felixresp.storage.formats import records
from felixresp.storage.formats.records import State, ValueSnapshot
from felixresp.storage.postgresql.checkpoint.record_reads import (
    GET_STATE,
    STATE,
    Records,
    end_of,
)
from felixresp.storage.postgresql.checkpoint.table_size import SIZE, TableSize
from felixresp.storage.postgresql.connection.connecting import (
    IDLE_TRANSACTION_S,
    PG_ERRORS,
    DiskFull,
)
from felixresp.storage.postgresql.connection.io_thread import IOThread
from felixresp.storage.postgresql.connection.link import Link, Links
from felixresp.storage.postgresql.failover import read_primary
from felixresp.storage.postgresql.reserve import Reserve
from felixresp.storage.postgresql.shards.split_locks import KEEP_FRAMES, is_free
from felixresp.system.out_of_memory import describe_error

LOST_CHECKPOINT: Final = "PostgreSQL lost a checkpoint it had confirmed"
_SWEPT_PREFIXES: Final = 100  # Per statement: thousands of keys may have been dropped.
_WRITE_BYTES: Final = MiB  # Per statement.
_WRITE_ROWS: Final = 5000  # Per statement. Heartbeats wait while rows are encoded.
_WRITE_SILENCE_S: Final = 5.0
_SLOWEST_BYTES_PER_S: Final = 64 * 1024
_EXTENT_ROWS: Final = 1000  # Collections per _EXTENTS statement.
_GARBAGE_MAX: Final = 20_000  # Records of dropped keys deleted per checkpoint.
# How long reads are retried. All clients wait meanwhile, and most time out after 5 s.
_READ_S: Final = 3.0
_LOAD_S: Final = 20.0  # How long reads are retried during recovery.
_READ_SILENCE_S: Final = 1.0

_PUT: Final = """
insert into record
select 0, * from unnest($1::text[], $2::bytea[], $3::bytea[])
on conflict (partition, part, key) do update set value = excluded.value
"""
# Not a join, for which the planner may read the whole table in each statement.
_DELETE: Final = """
delete from record where ctid = any(array(
    select found.ctid from unnest($1::text[], $2::bytea[]) as gone (part, key),
    lateral (
        select ctid from record
        where partition = 0 and part = gone.part and key = gone.key limit 1
    ) as found))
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
# Checks the epoch. Its lock does not block commits, but makes a takeover wait for the
# checkpoint's end.
_OWNED: Final = """
select 1 from partition where id = 0 and epoch = $1 and node = $2
for key share
"""
_IDLE_TIMEOUT: Final = "set local idle_in_transaction_session_timeout = '{}s'"
# Deletes the frames below $1, the checkpoint's position. It keeps those that a standby
# still needs, but none below $2. A standby counts for 30 s after its last heartbeat, so
# that a short outage does not cost it its frames.
_CUT: Final = f"""
delete from frame where partition = 0 and seq < least($1, greatest($2, (
    select coalesce(min(keep_from), $1) from node
    where id <> $3 and seen > now() - interval '30 s')))
    and (select {is_free(KEEP_FRAMES)})
"""
# fill() and clear() write no frames. Standbys notice them by this row, whose
# transaction ID changes with each write.
_FILLED: Final = """
insert into record values (-2, 'filled', '', '')
on conflict (partition, part, key) do update set value = excluded.value
"""
_EXTENTS: Final = """
select key, value, (
    select coalesce(sum(length(delta.value)), 0) from record as delta
    where delta.partition = 0 and delta.part = 'deltas'
        and delta.key > record.key and delta.key < record.key || $2)
from unnest($1::bytea[]) as wanted, lateral (
    select key, value from record
    where partition = 0 and part = 'values' and key = wanted limit 1
) as record
"""


class RecordTable(Records):
    """Reads and writes the primary's checkpoints.

    ``epoch`` returns this server's current epoch. ``on_doubt`` is called, on any
    thread, when the database is not as this server left it.
    """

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
        self.size = TableSize(links)
        self.oldest_kept = 0  # No earlier frame is kept for a standby.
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
        state = super().read_state()
        self._known_seq = _seq(state)
        return state

    def measure(self) -> None:
        self.size.note(self._fetch(SIZE)[0][0])

    async def lost_checkpoint(self, link: Link) -> bool:
        """Whether the checkpoint that was read or written last is gone, as after a
        restore or the promotion of a lagging standby."""
        known_seq = self._known_seq
        found = await link.fetch(GET_STATE)
        with suppress(StoreError):  # The next checkpoint replaces a damaged state.
            return _seq(self._state(found)) < known_seq
        return False

    async def has_checkpoint(self, link: Link, state: State) -> bool:
        """Whether ``link`` sees the data of exactly that position."""
        return _seq(self._state(await link.fetch(GET_STATE))) == _seq(state)

    def read_groups(self, groups: Iterable[Group]) -> None:
        """Load evicted groups. Raises Corrupt, StoreError."""
        image.read_groups(self._reader(), groups)

    def _explain_missing(self) -> None:
        """Raise NoAnswer if the database has lost its last checkpoint, as by a restore.
        A missing node is no damage then, and its entries must not count as lost."""
        if self._read(self.lost_checkpoint):
            self._on_doubt()
            raise NoAnswer(LOST_CHECKPOINT)

    @contextmanager
    def reader(self) -> Iterator[Reader]:
        """A reader of all records. It has no snapshot, so it raises StoreError at the
        end if another server may have written meanwhile."""
        yield self._reader()
        if self._read(read_primary)[0] != self._links.node:
            msg = (
                f"a server took over {self.place} while it was read: stop it, and retry"
            )
            raise StoreError(msg)

    def _fetch(self, query: str, *args: object) -> list[Any]:
        return self._read(lambda link: link.fetch(query, *args))

    def _read[T](self, job: Callable[[Link], Awaitable[T]]) -> T:
        """Run a read, with retries. Raises NoAnswer."""
        budget_s = _LOAD_S if self.loading else _READ_S
        try:
            return self._io.call(self.reads.retry(partial(job, self.reads), budget_s))
        except PG_ERRORS as error:
            msg = f"{self.place} does not answer: {error!r}"
            raise NoAnswer(msg) from error

    def renew(self) -> None:
        """Nothing to reopen: each checkpoint has its own connection."""

    # --- writing

    def write(
        self,
        state: State,
        values: Iterable[ValueSnapshot],
        dropped: Iterable[tuple[int, bool]],
        pause: Pause,
    ) -> bool:
        """Write one checkpoint, and return whether garbage is left for the next one.

        ``dropped`` has the number of each dropped value, and whether it has further
        records, as a stream does. Raises WriteFailed.
        """
        with self._writer(state.epoch, pause) as writer:
            image.write(writer, self._inherit_extents(writer, values), dropped)
            has_garbage = writer.sweep()
            writer.put("state", STATE, records.encode_state(state))
            writer.flush()
            # Frames are deleted in the transaction that stores their changes. Deleted
            # any earlier, a crash would lose those changes.
            writer.run(_CUT, state.position.seq, self.oldest_kept, self._links.node)
        self._known_seq = state.position.seq
        return has_garbage

    def _inherit_extents(
        self, writer: _Writer, values: Iterable[ValueSnapshot]
    ) -> Iterator[ValueSnapshot]:
        """Yield the values, after looking up which records hold each collection's
        deltas where that is unknown. A former standby cannot tell that from the frames.
        """
        unknown: list[DeltaSnapshot] = []
        for each in values:
            if type(each) is DeltaSnapshot and each.inherited:
                unknown.append(each)
            else:
                yield each

        rest = iter(unknown)
        while batch := list(islice(rest, _EXTENT_ROWS)):
            by_key = {records.stream_key(value.number): value for value in batch}
            for key, data, size in writer.fetch(_EXTENTS, list(by_key), end_of(b"")):
                body = records.value_body(open_record(self.place, key, data))
                by_key.pop(key).continue_from(body, size)
            for value in by_key.values():
                value.continue_from(b"", 0)
            yield from batch

    def fill(self, reader: Reader) -> None:
        """Copy another store's records into this empty one. Raises WriteFailed."""
        with self._writer(self._epoch(), lambda: False) as writer:
            writer.run(_IDLE_TIMEOUT.format(0))  # The source may be slow.
            image.copy(reader, writer)
            writer.run(_FILLED)

    def clear(self) -> None:
        """Delete all records but the state. Raises WriteFailed."""
        with self._writer(self._epoch(), lambda: False) as writer:
            for name in image.NAMES:
                span = [name], [b""], [end_of(b"")]
                while (
                    name != "state"
                    and writer.run(_SWEEP, *span, _WRITE_ROWS) != "DELETE 0"
                ):
                    pass
            writer.run(_FILLED)

    @contextmanager
    def _writer(self, epoch: int, pause: Pause) -> Iterator[_Writer]:
        """A writer in a transaction that commits at the end. Raises WriteFailed."""
        link, call = Link(self._links, self._write_silence_s), self._io.call
        try:
            writer = _Writer(link, self._io, pause)
            writer.run("begin")
            # This read locks the table until the commit, so no restore can replace it
            # after the check.
            if call(self.lost_checkpoint(link)):
                self._on_doubt()
                raise WriteFailed(LOST_CHECKPOINT)

            yield writer
            writer.flush()
            # Check the epoch last, as its lock holds up a takeover. Without the check,
            # a deposed primary could overwrite its successor's records.
            if not writer.fetch(_OWNED, epoch, self._links.node):
                self._on_doubt()
                msg = "another server took over, or a commit lost its connection"
                raise WriteFailed(msg)
            writer.run("commit")
        except Exception as exc:  # This includes MemoryError.
            # If a timeout has doubled the deadline, keep that for the next checkpoint.
            self._write_silence_s = link.silence_s
            failure = WriteFailed(
                f"cannot write to {self.place}: {describe_error(exc)}"
            )
            if isinstance(exc, DiskFull):
                failure.lacks_space = True
                self._reserve.checkpoint_fits = False
                call(self._reserve.note_full())
            raise failure from exc
        else:
            self._reserve.checkpoint_fits = True
            self._write_silence_s = _WRITE_SILENCE_S
        finally:
            call(_close(link))


class _Writer:
    """Batches the puts and deletes of one transaction, and pauses between batches."""

    def __init__(self, link: Link, io: IOThread, pause: Pause) -> None:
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
        if self._bytes > _WRITE_BYTES or len(self._changed) >= _WRITE_ROWS:
            self.flush()
            self._pause()

    def flush(self) -> None:
        # PostgreSQL counts the time in which a message arrives as idle, so a large one
        # needs a longer timeout.
        if self._bytes > 2 * _WRITE_BYTES:
            seconds = IDLE_TRANSACTION_S + self._bytes // _SLOWEST_BYTES_PER_S
            self.run(_IDLE_TIMEOUT.format(seconds))

        deleted = [place for place, data in self._changed.items() if data is None]
        if deleted:
            self.run(_DELETE, *map(list, zip(*deleted, strict=True)))
        put = [(*at, data) for at, data in self._changed.items() if data is not None]
        if put:
            self.run(_PUT, *map(list, zip(*put, strict=True)))

        self._changed.clear()
        self._bytes = 0

    def sweep(self) -> bool:
        """Delete a slice of the garbage; True when there is more."""
        self.flush()
        budget = _GARBAGE_MAX
        rows = self.fetch(
            "select key from record where partition = 0 and part = 'garbage'"
        )

        for at in range(0, len(rows), _SWEPT_PREFIXES):
            prefixes = [prefix for (prefix,) in rows[at : at + _SWEPT_PREFIXES]]
            spans = [
                (name, prefix, end_of(prefix))
                for prefix in prefixes
                for name in image.names_under(prefix)
            ]
            tag = self.run(_SWEEP, *map(list, zip(*spans, strict=True)), budget)
            budget -= int(tag.split()[-1])
            if budget <= 0:
                return True
            self._pause()

            # Unmark the prefixes only now that all their records are deleted. Otherwise
            # the rest would stay for ever.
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
