"""A stable order of a database's keys, for SCAN.

Each new key gets a position higher than all earlier ones and keeps it while the key
exists, whatever its value. A scan goes from the newest position down. So it returns
every key that exists throughout, returns none twice, and is not prolonged by new keys.
A cursor is just a position: it holds no state and never expires. Positions restart with
the process, as Redis's cursors do, and SWAPDB moves them with the keys: a scan that
continues after it may miss keys.

A deleted key leaves a tombstone until tombstones are half of all keys, and at least
until its command or EXEC ends: if that recreates the key, other clients never saw it
missing.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from typing import Final

_SPARE_MAX: Final = 64
_VISITS_PER_KEY: Final = 10  # Positions that a scan may visit per key requested.


class KeyOrder:
    __slots__ = ("_command", "_dead", "_emptied", "_keys", "_next", "_positions")

    def __init__(self) -> None:
        self._keys: list[bytes] = []  # No duplicates.
        self._positions = array("Q")  # Ascending, one for each of _keys.
        self._next = 1
        self._dead: set[bytes] = set()  # Tombstones: deleted members of _keys.
        self._emptied = False  # All of _keys are deleted, whatever _dead holds.
        self._command = 0

    def add(self, key: bytes, command: int) -> None:
        """Add a key. ``command`` is the ledger's count of finished commands."""
        self._compact(command)
        if self._emptied:  # Flushed earlier in this command.
            self._dead, self._emptied = set(self._keys), False
        if key in self._dead:
            self._dead.remove(key)
            return
        self._keys.append(key)
        self._positions.append(self._next)
        self._next += 1

    def remove(self, key: bytes, command: int) -> None:
        """Remove a key; for ``command`` see add()."""
        self._compact(command)
        self._dead.add(key)

    def remove_all(self, command: int) -> None:
        """Remove every key; for ``command`` see add()."""
        self._compact(command)
        self._emptied = True

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Return the next cursor and about ``count`` keys. Cursor 0 starts and ends."""
        if self._emptied or len(self._dead) == len(self._keys):
            return 0, []
        at = bisect_left(self._positions, cursor) if cursor else len(self._positions)
        end = max(at - count * _VISITS_PER_KEY, 0)
        found: list[bytes] = []
        while at > end and len(found) < count:
            at -= 1
            if self._keys[at] not in self._dead:
                found.append(self._keys[at])
        return (self._positions[at] if at else 0), found

    def pick(self, number: int) -> bytes | None:
        """Return the key that a random number selects; None for a tombstone."""
        key = self._keys[number % len(self._keys)]
        return None if key in self._dead else key

    def _compact(self, command: int) -> None:
        """Drop the tombstones if there are many, before a command's first change."""
        if command == self._command:
            return
        self._command = command
        if self._emptied:
            self._keys, self._positions, self._dead = [], array("Q"), set()
            self._emptied = False
            return
        dead = self._dead
        if 2 * len(dead) <= len(self._keys) + _SPARE_MAX:
            return
        keys, positions = [], array("Q")
        for key, position in zip(self._keys, self._positions, strict=True):
            if key not in dead:
                keys.append(key)
                positions.append(position)
        self._keys, self._positions, self._dead = keys, positions, set()
