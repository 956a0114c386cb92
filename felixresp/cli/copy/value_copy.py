"""Copy values in one piece: strings, and any type between two Redis servers.

Strings are copied with GET and SET, which every server supports; the others with DUMP
and RESTORE.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from typing import Any, cast

from felixresp.cli.copy.expiry import compared_expiry_ms, written_expiry_ms
from felixresp.cli.copy.notes import CHANGED, Note, Notes
from felixresp.cli.copy.paging import key_batches
from felixresp.cli.output.progress import Report
from felixresp.client.errors import ReplyError
from felixresp.engine.strings.hyperloglog import is_counter, without_count
from felixresp.tools.queries.connection import Request, checked
from felixresp.tools.queries.endpoint import Endpoint, is_deleted

_STRING = b"string"
_NO_SUCH_KEY = -2  # PEXPIRETIME's reply for a key that has expired or been deleted.


@dataclass(frozen=True, slots=True)
class _Value:
    key: bytes
    kind: bytes
    data: bytes
    expire_ms: int

    @property
    def fingerprint(self) -> bytes:
        expire_ms = compared_expiry_ms(self.key, self.expire_ms)
        digest = blake2b(b"%b %d " % (self.kind, expire_ms), digest_size=16)
        # Ignore a HyperLogLog's cached count, which PFCOUNT on Redis changes although
        # the content stays the same.
        digest.update(without_count(self.data) if is_counter(self.data) else self.data)
        return digest.hexdigest().encode()

    def request(self) -> Request:
        key, expires = self.key, self.expire_ms >= 0
        expire_ms = written_expiry_ms(key, self.expire_ms)
        if self.kind == _STRING:
            return "SET", key, self.data, *(("PXAT", expire_ms) if expires else ())
        if expires:
            return "RESTORE", key, expire_ms, self.data, "REPLACE", "ABSTTL"
        return "RESTORE", key, 0, self.data, "REPLACE"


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
        types: Mapping[bytes, bytes],
        sizes: Mapping[bytes, int],
        target_types: Mapping[bytes, bytes],
    ) -> None:
        """Copy the keys of ``types``. In ``target_types`` each key has the same type as
        in the source, or ``none``."""

        def copy_batch(keys: Sequence[bytes]) -> None:
            in_source = _read(self._source, keys, types)
            in_target = _read(self._target, keys, target_types)
            for key in keys:
                if target_types[key] != b"none" and key not in in_target:
                    in_source.pop(key, None)
                    self._report.skip(
                        key, "it exists in the target, but cannot be read"
                    )
            self._write(self._stale(in_source, in_target))

        for batch in key_batches(list(types), sizes):
            self._report.skip_refused(copy_batch, batch)

    def _stale(
        self, in_source: Mapping[bytes, _Value], in_target: Mapping[bytes, _Value]
    ) -> dict[bytes, _Value]:
        """Return the source's values that must, and may, be written."""
        notes = self._notes.of(list(in_source))
        to_write = {}
        for key, value in in_source.items():
            note, existing = notes.get(key), in_target.get(key)
            if existing is None or (note is not None and note.half_done):
                to_write[key] = value
            elif existing.fingerprint == value.fingerprint or (
                note is not None
                and (note.source, note.target)
                == (value.fingerprint, existing.fingerprint)
            ):
                if note is None:
                    self._notes.write(
                        {key: Note(value.fingerprint, existing.fingerprint)}
                    )
            elif self._replace or (
                note is not None and note.target == existing.fingerprint
            ):
                to_write[key] = value
            else:
                self._report.skip(key, CHANGED)

        return to_write

    def _write(self, to_write: dict[bytes, _Value]) -> None:
        # Note the keys before writing them. Otherwise, after an interruption, the next
        # run could take them for another client's keys and refuse to update them.
        self._notes.write(dict.fromkeys(to_write, Note()))

        replies = self._target.ask_all([value.request() for value in to_write.values()])
        for key, reply in zip(list(to_write), replies, strict=True):
            if isinstance(reply, ReplyError):
                del to_write[key]
                self._report.skip(key, f"the target refused it: {reply}")

        self._notes.write(self._notes_for(to_write))
        self._report.count("values written", len(to_write))

    def _notes_for(self, written: Mapping[bytes, _Value]) -> Mapping[bytes, Note]:
        """Build the notes for the written keys. Values other than strings are read
        back, because the target may serialize a hash or set in another order."""
        others = {key: v.kind for key, v in written.items() if v.kind != _STRING}
        read_back = _read(self._target, list(others), others)
        return {
            key: Note(value.fingerprint, read_back.get(key, value).fingerprint)
            for key, value in written.items()
        }


def read_fingerprints(
    endpoint: Endpoint, keys: Sequence[bytes], types: Mapping[bytes, bytes]
) -> Mapping[bytes, bytes]:
    """Return the fingerprints of those keys that exist."""
    return {
        key: value.fingerprint for key, value in _read(endpoint, keys, types).items()
    }


def _read(
    endpoint: Endpoint, keys: Sequence[bytes], types: Mapping[bytes, bytes]
) -> dict[bytes, _Value]:
    """Read the keys that still exist with the given type. Raises ReplyError."""
    keys = [key for key in keys if types[key] != b"none"]
    strings = [key for key in keys if types[key] == _STRING]
    others = [key for key in keys if types[key] != _STRING]

    data = dict(zip(strings, _read_strings(endpoint, strings), strict=True))
    dumps = endpoint.ask_all([("DUMP", key) for key in others])
    data |= zip(others, dumps, strict=True)
    expiries = endpoint.ask_all([("PEXPIRETIME", key) for key in keys])
    checked([reply for reply in (*data.values(), *expiries) if not is_deleted(reply)])

    return {
        key: _Value(key, types[key], data[key], expire_ms)
        for key, expire_ms in zip(keys, expiries, strict=True)
        if isinstance(data[key], bytes) and expire_ms != _NO_SUCH_KEY
    }


def _read_strings(endpoint: Endpoint, keys: Sequence[bytes]) -> Sequence[Any]:
    """Read with MGET, which is much faster. Fall back to GET if MGET fails, as it does
    when the user has no permission for one of the keys."""
    if not keys:
        return []
    (values,) = endpoint.ask_all([("MGET", *keys)])
    if isinstance(values, ReplyError):
        return endpoint.ask_all([("GET", key) for key in keys])
    return cast(Sequence[Any], values)
