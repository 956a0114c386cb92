"""Which runtime values were saved to a file, so that a file that lags is no edit.

CONFIG REWRITE and ACL SAVE write the files of one server. From then on servers start
with different values, and none of those may override what was set at run time. Only a
value that was never saved is an operator's edit, or one that is older than what the
same server has started with before.
"""

from __future__ import annotations

import json
from hashlib import sha256
from typing import Final

# For each name, this many values and this many servers are remembered.
_KEPT_MAX: Final = 32
# Prefixed to a name, this is the key of a second row for that name.
_SAME_AS_STARTED: Final = b"same as started: "
# The same for a third row, which has the values that servers have started with in full.
_IN_FULL: Final = b"in full: "
# The same for a fourth row, which has the hashes of a user's revoked passwords.
_REVOKED: Final = b"revoked: "


class SavedValues:
    """The saved values of each setting and user.

    ``server`` is a name that tells this server from the others.
    """

    def __init__(self, dumped: bytes, server: str) -> None:
        self._server = _digest(server.encode())
        # By name, as digests: the saved values, newest last, and the value that each
        # server last started with.
        self._rows: dict[str, tuple[list[str], dict[str, str]]] = json.loads(
            dumped or b"{}"
        )

    def dump(self) -> bytes:
        return json.dumps(self._rows).encode() if self._rows else b""

    def __contains__(self, name: bytes) -> bool:
        return _digest(name) in self._rows

    def note_saved(self, name: bytes, value: bytes) -> None:
        values, _ = self._rows.setdefault(_digest(name), ([], {}))
        _move_to_end(values, _digest(value))

    def note_same_as_started(self, name: bytes, value: bytes) -> None:
        """Let a file have ``value`` in place of the value from before any change at run
        time. Going from either of the two to the other is then no edit."""
        self._rows[_digest(_SAME_AS_STARTED + name)] = [_digest(value)], {}

    def note_start(self, name: bytes, own: bytes) -> None:
        """Remember that this server's flags and files have the value ``own``."""
        if name in self:
            _, servers = self._rows[_digest(name)]
            servers[self._server] = _digest(own)
            if len(servers) > _KEPT_MAX:
                del servers[next(iter(servers))]

            texts, _ = self._rows.setdefault(_digest(_IN_FULL + name), ([], {}))
            _move_to_end(texts, own.decode("latin-1"))

    def note_revoked(self, name: bytes, password: bytes) -> None:
        """Remember a password that was added and removed at run time. The operator may
        have copied it into a file meanwhile."""
        hashes, _ = self._rows.setdefault(_digest(_REVOKED + name), ([], {}))
        _move_to_end(hashes, password.decode())

    def revoked(self, name: bytes) -> list[bytes]:
        hashes, _ = self._rows.get(_digest(_REVOKED + name), ([], {}))
        return [each.encode() for each in hashes]

    def is_edit(self, name: bytes, own: bytes, started: bytes) -> bool:
        """Whether ``own``, which this server starts with, is an operator's change.
        ``started`` is the value from before any change at run time."""
        return _digest(own) not in self._possible_values(name, started)

    def before_edit(self, name: bytes, started: bytes) -> list[bytes]:
        """Return the values that this server may have had before an edit, newest
        first."""
        texts, _ = self._rows.get(_digest(_IN_FULL + name), ([], {}))
        values = started, *(text.encode("latin-1") for text in texts)
        known = {_digest(value): value for value in values}
        possible = reversed(self._possible_values(name, started))
        return [known[each] for each in possible if each in known] or [started]

    def _possible_values(self, name: bytes, started: bytes) -> list[str]:
        """Return the digests of the values that this server can have without an edit,
        oldest first: the one that it last started with, and those saved since."""
        values, servers = self._rows.get(_digest(name), ([], {}))
        same_as_started, _ = self._rows.get(_digest(_SAME_AS_STARTED + name), ([], {}))

        ages = dict.fromkeys([_digest(started), *same_as_started], 0)
        ages |= {each: at for at, each in enumerate(values, 1)}
        before = ages.get(servers.get(self._server, ""), 0)
        return sorted(
            (each for each in ages if ages[each] >= before), key=ages.__getitem__
        )

    def forget(self, name: bytes) -> None:
        for prefix in (b"", _SAME_AS_STARTED, _IN_FULL, _REVOKED):
            self._rows.pop(_digest(prefix + name), None)


def _move_to_end(values: list[str], new: str) -> None:
    values[:] = [*(each for each in values if each != new), new][-_KEPT_MAX:]


def _digest(text: bytes) -> str:
    return sha256(text).hexdigest()[:16]
