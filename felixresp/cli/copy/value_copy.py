"""Copies values that are no streams: each as a whole.

Strings go by GET and SET, so any server takes them. The others go by DUMP and RESTORE,
which only servers of the same make understand.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from typing import Any, cast

from felixresp.cli.copy.notes import Note, Notes
from felixresp.cli.output.progress import Report
from felixresp.client.connection import Request, checked
from felixresp.client.endpoint import Endpoint, is_gone
from felixresp.client.errors import ReplyError

_BATCH_BYTES = 8 * 2**20
_STRING = b"string"
_GONE = -2  # PEXPIRETIME answers it for a key that has expired or was deleted since.
CHANGED = (
    "the target has it already, and not as this copy left it: --replace takes the"
    " source's"
)


@dataclass(frozen=True, slots=True)
class _Value:
    kind: bytes
    data: bytes
    expire_ms: int

    @property
    def mark(self) -> bytes:
        digest = blake2b(b"%b %d " % (self.kind, self.expire_ms), digest_size=16)
        digest.update(self.data)
        return digest.hexdigest().encode()

    def request(self, key: bytes) -> Request:
        expires = self.expire_ms >= 0
        if self.kind == _STRING:
            return "SET", key, self.data, *(("PXAT", self.expire_ms) if expires else ())
        ttl = self.expire_ms if expires else 0
        return "RESTORE", key, ttl, self.data, "REPLACE", *(("ABSTTL",) * expires)


class ValueCopy:
    def __init__(
        self,
        source: Endpoint,
        target: Endpoint,
        notes: Notes,
        report: Report,
        *,
        replace: bool,
    ) -> None:
        self._source = source
        self._target = target
        self._notes = notes
        self._report = report
        self._replace = replace

    def copy(
        self,
        kinds: Mapping[bytes, bytes],
        sizes: Mapping[bytes, int],
        there: Mapping[bytes, bytes],
    ) -> None:
        """The values of these keys, whose types and sizes are known. The target has
        ``there``, by types, which are the same or ``none``."""

        def copy_batch(keys: Sequence[bytes]) -> None:
            old = _read(self._source, keys, kinds)
            new = _read(self._target, keys, there)
            for key in keys:
                if there[key] != b"none" and key not in new:
                    old.pop(key, None)
                    self._report.leave(key, "the target has it, but does not show it")
            self._write(old, new)

        for batch in _batches(list(kinds), sizes):
            self._report.leave_refused(copy_batch, batch)

    def _write(self, old: Mapping[bytes, _Value], new: Mapping[bytes, _Value]) -> None:
        notes = self._notes.of(list(old))
        due = {}
        for key, value in old.items():
            mine, there = notes.get(key), new.get(key)
            if there is None or (mine is not None and mine.half_done):
                due[key] = value
            elif there.mark == value.mark or (
                mine is not None
                and (mine.source, mine.target) == (value.mark, there.mark)
            ):
                if mine is None:
                    self._notes.write({key: Note(value.mark, there.mark)})
            elif self._replace or (mine is not None and mine.target == there.mark):
                due[key] = value
            else:
                self._report.leave(key, CHANGED)
        self._notes.write(dict.fromkeys(due, Note()))
        replies = self._target.ask_all(
            [value.request(key) for key, value in due.items()]
        )
        for key, reply in zip(list(due), replies, strict=True):
            if isinstance(reply, ReplyError):
                del due[key]
                self._report.leave(key, f"the target refused it: {reply}")
        self._notes.write(self._as_left(due))
        self._report.count("values written", len(due))

    def _as_left(self, written: Mapping[bytes, _Value]) -> Mapping[bytes, Note]:
        """The bytes of a hash or a set may stand in another order there."""
        others = {key: v.kind for key, v in written.items() if v.kind != _STRING}
        there = _read(self._target, list(others), others)
        return {
            key: Note(value.mark, there.get(key, value).mark)
            for key, value in written.items()
        }


def read_marks(
    endpoint: Endpoint, keys: Sequence[bytes], kinds: Mapping[bytes, bytes]
) -> Mapping[bytes, bytes]:
    """As the notes have them, of those that are there."""
    return {key: value.mark for key, value in _read(endpoint, keys, kinds).items()}


def _read(
    endpoint: Endpoint, keys: Sequence[bytes], kinds: Mapping[bytes, bytes]
) -> dict[bytes, _Value]:
    """Those that are there, and are of that type still. Raises Refused."""
    keys = [key for key in keys if kinds[key] != b"none"]
    strings = [key for key in keys if kinds[key] == _STRING]
    others = [key for key in keys if kinds[key] != _STRING]
    data = dict(zip(strings, _read_strings(endpoint, strings), strict=True))
    dumps = endpoint.ask_all([("DUMP", key) for key in others])
    data |= zip(others, dumps, strict=True)
    expiries = endpoint.ask_all([("PEXPIRETIME", key) for key in keys])
    checked([reply for reply in (*data.values(), *expiries) if not is_gone(reply)])
    return {
        key: _Value(kinds[key], data[key], expire_ms)
        for key, expire_ms in zip(keys, expiries, strict=True)
        if isinstance(data[key], bytes) and expire_ms != _GONE
    }


def _read_strings(endpoint: Endpoint, keys: Sequence[bytes]) -> Sequence[Any]:
    """One command is much faster than many, but it is refused if one key is."""
    if not keys:
        return []
    (values,) = endpoint.ask_all([("MGET", *keys)])
    if isinstance(values, ReplyError):
        return endpoint.ask_all([("GET", key) for key in keys])
    return cast(Sequence[Any], values)


def _batches(
    keys: Sequence[bytes], sizes: Mapping[bytes, int]
) -> Iterator[Sequence[bytes]]:
    """What is read together is not much, but for single values that are large."""
    batch: list[bytes] = []
    room = _BATCH_BYTES
    for key in keys:
        if batch and sizes[key] > room:
            yield batch
            batch, room = [], _BATCH_BYTES
        batch.append(key)
        room -= sizes[key]
    if batch:
        yield batch
