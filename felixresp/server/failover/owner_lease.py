"""Whether this server still owns a shared store.

It may have stood still for so long that another one took over, or PostgreSQL may not
answer. Until that is known no request runs and nothing comes to its end: what waits at
the sockets goes on afterwards, or its clients turn to the new owner.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from felixresp.clock import boot_seconds
from felixresp.server.effects import Pause, begin_pause

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection
    from felixresp.server.server import Server
    from felixresp.storage.shared import SharedStore

_LOOK_MS: Final = 20
_WATCH_S: Final = 0.25
_IDLE_MS: Final = 2000  # By then a standby has taken over, if there is one.
_HELD_MS: Final = 4000  # Most clients give up after 5 s, and then send again.


class OwnerLease:
    def __init__(self, server: Server, store: SharedStore) -> None:
        self._server = server
        self._store = store
        self.look_ms = 0  # While in doubt, nothing is due before it looks again.
        self._doubt_since_ms = 0
        asyncio.get_running_loop().call_later(_WATCH_S, self._watch)

    def _watch(self) -> None:
        """An idle server has to notice the end of its lease too."""
        if not self._server.stopped.is_set():
            self.in_doubt()
            asyncio.get_running_loop().call_later(_WATCH_S, self._watch)

    def in_doubt(self) -> bool:
        """Hold everything back, if so."""
        if boot_seconds() <= self._store.sure_until_s:
            self.look_ms = 0
            return False
        server = self._server
        now_ms = server.clock.now_ms()
        if not self.look_ms:
            self._doubt_since_ms = now_ms
        self.look_ms = now_ms + _LOOK_MS
        begin_pause(server, Pause(self.look_ms, everything=True))
        for connection in server.connections():
            if self._has_waited_enough(connection, now_ms):
                connection.kill()
        return True

    def _has_waited_enough(self, connection: Connection, now_ms: int) -> bool:
        """Whether the client had better reconnect, and look for the new owner."""
        if (
            connection.waiter is not None
            or connection.subscriptions is not None
            or connection.tracking is not None
        ):
            # It sends nothing, so it would never learn that it misses updates.
            return self._doubt_since_ms + _IDLE_MS < now_ms
        # A request that did not run may be repeated. One that ran may be committed yet,
        # unless there is a standby to take over.
        waits = connection.busy or (
            connection.output.waiting and bool(self._store.peers)
        )
        return waits and connection.active_ms + _HELD_MS < now_ms
