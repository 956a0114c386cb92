"""The state file of ``felixresp copy`` (``--notes``): an SQLite table of copied keys.

The notes tell a later run which target keys it owns, and whether they have been changed
since. A key is noted before it is written, so an interrupted write is recorded too.
"""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from felixresp.client.errors import FatalError

_FORMAT = 1
_TABLES = """
CREATE TABLE copied (
    key BLOB PRIMARY KEY, source BLOB NOT NULL, target BLOB NOT NULL, run INTEGER
) WITHOUT ROWID;
CREATE TABLE run (source TEXT, target TEXT, number INTEGER);
"""
_LIBRARIES = "CREATE TABLE IF NOT EXISTS libraries (name BLOB PRIMARY KEY, code BLOB)"
_CACHE_KIB = 64 * 1024
_KEYS_MAX = 500  # Below the parameter limit of every SQLite version.
CHANGED = (
    "it exists in the target, where another client wrote or changed it: pass --replace"
    " to overwrite it"
)


class Note(NamedTuple):
    """A key's fingerprints in the source and in the target when it was copied. Both
    are empty while the key is being written."""

    source: bytes = b""
    target: bytes = b""

    @property
    def half_done(self) -> bool:
        return not self.target


def without_database_0(name: str) -> str:
    """Return a server's name for the notes. With and without ``/0`` it must be the
    same, since a user may add that between two runs."""
    return re.sub(r"^(rediss?://[^/]*)/0?$", r"\1", name)


class Notes:
    """The open state file. The constructor raises FatalError if the file is unusable
    or belongs to another pair of servers."""

    def __init__(self, path: Path, source: str, target: str) -> None:
        self._path = path
        try:
            self._db = sqlite3.connect(path, timeout=0)
            # Hold the lock throughout, to keep out a concurrent run.
            self._db.execute("PRAGMA locking_mode = EXCLUSIVE")
            # No fsync per note. A power failure may lose the last notes; the next run
            # then skips their keys, as if another client had written them.
            self._db.execute("PRAGMA journal_mode = WAL")
            self._db.execute("PRAGMA synchronous = NORMAL")
            # Keys arrive in random order, so all pages are hot.
            self._db.execute(f"PRAGMA cache_size = -{_CACHE_KIB}")

            self._begin(source, target)
        except sqlite3.Error as error:
            msg = (
                f"cannot use the notes in {path}: {error}; if no other run is using"
                " them, name another file with --notes"
            )
            raise FatalError(msg) from None

    def _begin(self, source: str, target: str) -> None:
        (version,) = self._db.execute("PRAGMA user_version").fetchone()
        if not version:
            self._db.executescript(f"{_TABLES} PRAGMA user_version = {_FORMAT};")
            self._db.execute("INSERT INTO run VALUES (?, ?, 0)", (source, target))

        with self._db:
            self._db.execute(_LIBRARIES)
            self._db.execute("UPDATE run SET number = number + 1")

        row = self._db.execute("SELECT * FROM run").fetchone()
        *servers, self._run = row
        if list(map(without_database_0, servers)) != [source, target]:
            msg = (
                f"the notes in {self._path} are for a copy from {servers[0]} to"
                f" {servers[1]}: name another file with --notes"
            )
            raise FatalError(msg)

    def of(self, keys: Sequence[bytes]) -> Mapping[bytes, Note]:
        """Return the notes of those keys that have one."""
        found: dict[bytes, Note] = {}
        for batch, placeholders in _batches(keys):
            rows = self._db.execute(
                f"SELECT key, source, target FROM copied WHERE key IN ({placeholders})",
                batch,
            )
            found |= {key: Note(*sides) for key, *sides in rows}
        return found

    def not_noted(self, keys: Sequence[bytes]) -> set[bytes]:
        """Return those keys that have no note."""
        missing = set(keys)
        for batch, placeholders in _batches(keys):
            query = f"SELECT key FROM copied WHERE key IN ({placeholders})"
            missing -= {key for (key,) in self._db.execute(query, batch)}
        return missing

    def write(self, notes: Mapping[bytes, Note]) -> None:
        """Commit the notes, so that they survive if this process is killed."""
        rows = [
            (key, note.source, note.target, self._run) for key, note in notes.items()
        ]
        with self._db:
            self._db.executemany("REPLACE INTO copied VALUES (?, ?, ?, ?)", rows)

    def mark_seen(self, keys: Sequence[bytes]) -> None:
        """Record that the source still has these keys. Only the current run needs to
        know, so this is not committed on its own."""
        for batch, placeholders in _batches(keys):
            self._db.execute(
                f"UPDATE copied SET run = ? WHERE key IN ({placeholders})",
                (self._run, *batch),
            )

    def forget(self, keys: Iterable[bytes]) -> None:
        rows = [(key,) for key in keys]
        with self._db:
            self._db.executemany("DELETE FROM copied WHERE key = ?", rows)

    def unseen(self) -> Iterator[Sequence[bytes]]:
        """Yield, in batches, the noted keys that this run has not seen."""
        last = b""
        while True:
            rows = self._db.execute(
                "SELECT key FROM copied WHERE run < ? AND key >= ?"
                " ORDER BY key LIMIT ?",
                (self._run, last, _KEYS_MAX),
            ).fetchall()
            if not rows:
                return

            keys = [key for (key,) in rows]
            last = keys[-1] + b"\0"
            yield keys

    def libraries(self) -> Mapping[bytes, bytes]:
        """Return the digest of each copied library; empty while it is being written."""
        return dict(self._db.execute("SELECT name, code FROM libraries"))

    def write_library(self, name: bytes, digest: bytes | None) -> None:
        """Note a library; None forgets it."""
        with self._db:
            if digest is None:
                self._db.execute("DELETE FROM libraries WHERE name = ?", (name,))
            else:
                self._db.execute("REPLACE INTO libraries VALUES (?, ?)", (name, digest))

    def close(self) -> None:
        self._db.close()


def _batches(keys: Sequence[bytes]) -> Iterator[tuple[Sequence[bytes], str]]:
    """Yield batches that fit one SQL statement, each with its placeholders."""
    for start in range(0, len(keys), _KEYS_MAX):
        batch = keys[start : start + _KEYS_MAX]
        yield batch, ", ".join("?" * len(batch))
