"""Read the checkpoint's records and the frames, on any kind of connection."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple

from felixresp.config import MiB
from felixresp.engine.evictable import Evictable
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.cache import NodeCache
from felixresp.storage.checkpoint import image
from felixresp.storage.checkpoint.image import Reader, Rows, open_record
from felixresp.storage.checkpoint.payloads import load_node
from felixresp.storage.formats import records
from felixresp.storage.formats.records import State

STATE: Final = b"state"
_ROWS: Final = 5000  # Per fetch.
_BYTES: Final = 4 * MiB  # A fetch ends with the row that reaches this size.
_PREFIXES: Final = 100  # Per fetch.

# A lateral join, because for "key = any(...)" PostgreSQL 15 without statistics reads
# all rows of the part.
GET: Final = """
select key, value from unnest($2::bytea[]) as wanted, lateral (
    select key, value from record
    where partition = 0 and part = $1 and key = wanted limit 1
) as found
"""
# Unlike GET this takes no array, whose type asyncpg would first have to look up on each
# new connection.
GET_STATE: Final = """
select key, value from record where partition = 0 and part = 'state' and key = 'state'
"""
FETCH: Final = f"""
select key, value from (
    select *, sum(length(value)) over (order by key) - length(value) as before from (
        select key, value from record
        where partition = 0 and part = $1 and key >= $2 and key < $3
        order by key limit $4) as next) as summed
where before < {_BYTES} order by key
"""
_UNDER: Final = """
select key, value from unnest($2::bytea[]) as prefix, lateral (
    select key, value from record
    where partition = 0 and part = $1 and key >= prefix and key < prefix || $3 offset 0
) as found order by key
"""
# One index lookup for each part, where "select distinct" would read all rows.
_PARTS: Final = """
with recursive found (part) as (
    select ''::text
    union all
    select (select part from record where partition = 0 and part > found.part
            order by part limit 1)
    from found where found.part is not null)
select part from found where part > ''
"""
_FRAMES: Final = f"""
select seq, data, writer from (
    select *, sum(length(data)) over (order by seq) - length(data) as before from (
        select seq, data, xmin::text as writer from frame
        where partition = 0 and seq >= $1 order by seq limit 500) as next) as summed
where before < {_BYTES} order by seq
"""


class Page(NamedTuple):
    """The arguments of FETCH that follow the table's name."""

    start: bytes
    end: bytes
    limit: int

    @staticmethod
    def first(prefix: bytes) -> Page:
        return Page(prefix, end_of(prefix), _ROWS)

    def following(self, found: list[Any]) -> Page | None:
        """The page after this one, which had these rows; None if it was the last."""
        if len(found) < self.limit and sum(len(row[1]) for row in found) < _BYTES:
            return None
        # Follow the size of this page, since PostgreSQL reads the rows beyond _BYTES in
        # vain.
        limit = min(2 * len(found), _ROWS)
        return Page(found[-1][0] + b"\0", self.end, limit)  # The next possible key.


class Records(ABC):
    """Reads records and frames through ``_fetch``. The methods raise NoAnswer, Corrupt,
    or StoreError for an unknown version."""

    place: str

    @abstractmethod
    def _fetch(self, query: str, *args: object) -> list[Any]: ...

    def _explain_missing(self) -> None:  # noqa: B027 - optional
        """Raise if payloads are missing for another reason than damage."""

    def read_state(self) -> State | None:
        """Return the checkpoint's state; None if there is no checkpoint yet."""
        return self._state(self._fetch(GET_STATE))

    def _state(self, found: list[Any]) -> State | None:
        if not found:
            return None
        ((key, data),) = found
        return records.decode_state(open_record(self.place, key, data))

    def load(self, keyspace: Keyspace) -> None:
        parts = [part for (part,) in self._fetch(_PARTS)]
        image.refuse_unknown_tables(self.place, parts)
        image.load(self._reader(), keyspace)

    def read(self, stream: int, nodes: Iterable[Evictable], cache: NodeCache) -> None:
        """Bring the nodes' payloads and indexes into memory. Raises Unreadable."""
        wanted = {records.node_key(stream, node.first): node for node in nodes}
        if wanted:
            found = dict(self._fetch(GET, "payloads", list(wanted)))
            if len(found) < len(wanted):
                self._explain_missing()
            for key, node in wanted.items():
                data = memoryview(found[key]) if key in found else None
                load_node(self.place, key, data, node, cache)

    def read_frames(self, seq: int) -> list[tuple[int, bytes, str]]:
        """Some frames from ``seq`` on: number, data, and the writing transaction."""
        return self._fetch(_FRAMES, seq)

    def get(self, name: str, keys: Sequence[bytes]) -> Rows:
        """The verified records with these keys."""
        for at in range(0, len(keys), _ROWS):
            for key, data in self._fetch(GET, name, keys[at : at + _ROWS]):
                yield key, open_record(self.place, key, data)

    def under(self, name: str, prefixes: Sequence[bytes]) -> Rows:
        """The verified records under these prefixes; those of each are in order."""
        for at in range(0, len(prefixes), _PREFIXES):
            batch = prefixes[at : at + _PREFIXES]
            for key, data in self._fetch(_UNDER, name, batch, end_of(b"")):
                yield key, open_record(self.place, key, data)

    def _reader(self) -> Reader:
        return Reader(self._rows, self.place)

    def _rows(self, name: str, prefix: bytes) -> Rows:
        page: Page | None = Page.first(prefix)
        while page is not None:
            found = self._fetch(FETCH, name, *page)
            yield from found
            page = page.following(found)


def end_of(prefix: bytes) -> bytes:
    """An upper bound for the keys with this prefix."""
    return prefix + b"\xff" * 33
