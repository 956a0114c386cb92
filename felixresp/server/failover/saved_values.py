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


class SavedValues:
    """The saved values of each setting and user, kept only as digests.

    ``server`` is a name that tells this server from the others.
    """

    def __init__(self, dumped: bytes, server: str) -> None:
        self._server = _digest(server.encode())
        # By name: the saved values, newest last, and the value that each server last
        # started with.
        self._rows: dict[str, tuple[list[str], dict[str, str]]] = json.loads(
            dumped or b"{}"
        )

    def dump(self) -> bytes:
        return json.dumps(self._rows).encode() if self._rows else b""

    def __contains__(self, name: bytes) -> bool:
        return _digest(name) in self._rows

    def note_saved(self, name: bytes, value: bytes) -> None:
        values, _ = self._rows.setdefault(_digest(name), ([], {}))
        new = _digest(value)
        values[:] = [*(each for each in values if each != new), new][-_KEPT_MAX:]

    def note_same_as_started(self, name: bytes, value: bytes) -> None:
        """Let a file have ``value`` in place of the value from before any change at run
        time. Going from either of the two to the other is then no edit."""
        self._rows[_digest(_SAME_AS_STARTED + name)] = [_digest(value)], {}

    def note_start(self, name: bytes, own: bytes) -> None:
        if name in self:
            _, servers = self._rows[_digest(name)]
            servers[self._server] = _digest(own)
            if len(servers) > _KEPT_MAX:
                del servers[next(iter(servers))]

    def is_edit(self, name: bytes, own: bytes, started: bytes) -> bool:
        """Whether ``own``, which this server starts with, is an operator's change.
        ``started`` is the value from before any change at run time."""
        values, servers = self._rows.get(_digest(name), ([], {}))
        same_as_started, _ = self._rows.get(_digest(_SAME_AS_STARTED + name), ([], {}))

        # Rank the known values from old to new. ``own`` is an edit if it is unknown, or
        # older than the value that this server last started with.
        ages = dict.fromkeys([_digest(started), *same_as_started], 0)
        ages |= {each: at for at, each in enumerate(values, 1)}
        before = ages.get(servers.get(self._server, ""), 0)
        return ages.get(_digest(own), -1) < before

    def forget(self, name: bytes) -> None:
        self._rows.pop(_digest(name), None)
        self._rows.pop(_digest(_SAME_AS_STARTED + name), None)


def _digest(text: bytes) -> str:
    return sha256(text).hexdigest()[:16]
