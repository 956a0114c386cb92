"""What a copy wrote into the target, kept in a file for the next run.

Only with its notes does a run know which keys of the target are its own, and whether
somebody changed them since. A key is noted before it is written: one that a run left
half done is known too.
"""

from __future__ import annotations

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
_CACHE_KIB = 64 * 1024
_KEYS_MAX = 500  # SQLite takes so many parameters in any version.


class Note(NamedTuple):
    """What the value was like in the source when it was copied, and what it was like in
    the target then. Both are empty while it is written."""

    source: bytes = b""
    target: bytes = b""

    @property
    def half_done(self) -> bool:
        return not self.target


class Notes:
    """Raises Stopped when the file is of another copy, or cannot be used."""

    def __init__(self, path: Path, source: str, target: str) -> None:
        self._path = path
        try:
            self._file = sqlite3.connect(path, timeout=0)
            # The lock stays: two runs at once would not know of each other.
            self._file.execute("PRAGMA locking_mode = EXCLUSIVE")
            # So a note costs no sync. After a power cut the last ones may be missing:
            # their keys are left as if they were another's.
            self._file.execute("PRAGMA journal_mode = WAL")
            self._file.execute("PRAGMA synchronous = NORMAL")
            # Keys come in no order, so all pages are needed again and again.
            self._file.execute(f"PRAGMA cache_size = -{_CACHE_KIB}")
            self._begin(source, target)
        except sqlite3.Error as error:
            msg = (
                f"cannot use the notes in {path}: {error}; if no other run has them,"
                " name another file with --notes"
            )
            raise FatalError(msg) from None

    def _begin(self, source: str, target: str) -> None:
        (version,) = self._file.execute("PRAGMA user_version").fetchone()
        if not version:
            self._file.executescript(f"{_TABLES} PRAGMA user_version = {_FORMAT};")
            self._file.execute("INSERT INTO run VALUES (?, ?, 0)", (source, target))
        with self._file:
            self._file.execute("UPDATE run SET number = number + 1")
        row = self._file.execute("SELECT * FROM run").fetchone()
        *ends, self._run = row
        if ends != [source, target]:
            msg = (
                f"the notes in {self._path} are of a copy from {ends[0]} to {ends[1]}:"
                " name another file with --notes"
            )
            raise FatalError(msg)

    def of(self, keys: Sequence[bytes]) -> Mapping[bytes, Note]:
        """The notes of those keys that have one."""
        found: dict[bytes, Note] = {}
        for some, marks in _lists(keys):
            rows = self._file.execute(
                f"SELECT key, source, target FROM copied WHERE key IN ({marks})",
                some,
            )
            found |= {key: Note(*sides) for key, *sides in rows}
        return found

    def write(self, notes: Mapping[bytes, Note]) -> None:
        """They are known from then on, also if this process is killed."""
        rows = [
            (key, note.source, note.target, self._run) for key, note in notes.items()
        ]
        with self._file:
            self._file.executemany("REPLACE INTO copied VALUES (?, ?, ?, ?)", rows)

    def see(self, keys: Sequence[bytes]) -> None:
        """The source still has them. Only this run asks for that, so it gets no commit
        of its own."""
        for some, marks in _lists(keys):
            self._file.execute(
                f"UPDATE copied SET run = ? WHERE key IN ({marks})",
                (self._run, *some),
            )

    def forget(self, keys: Iterable[bytes]) -> None:
        rows = [(key,) for key in keys]
        with self._file:
            self._file.executemany("DELETE FROM copied WHERE key = ?", rows)

    def unseen(self) -> Iterator[Sequence[bytes]]:
        """Keys that this run did not meet, some at a time."""
        last = b""
        while True:
            rows = self._file.execute(
                "SELECT key FROM copied WHERE run < ? AND key >= ?"
                " ORDER BY key LIMIT ?",
                (self._run, last, _KEYS_MAX),
            ).fetchall()
            if not rows:
                return
            keys = [key for (key,) in rows]
            last = keys[-1] + b"\0"
            yield keys

    def close(self) -> None:
        self._file.close()


def _lists(keys: Sequence[bytes]) -> Iterator[tuple[Sequence[bytes], str]]:
    """As many at a time as a statement takes, with a place for each."""
    for start in range(0, len(keys), _KEYS_MAX):
        some = keys[start : start + _KEYS_MAX]
        yield some, ", ".join("?" * len(some))
