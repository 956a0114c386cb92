"""Stop serving when this server may no longer be the primary of a shared store.

The process may have stalled long enough for a standby to take over, or PostgreSQL may
be unreachable. While that is unknown, no request runs and nothing times out. Afterwards
the waiting requests continue, or their clients reconnect to the new primary.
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

_RECHECK_MS: Final = 20
_WATCH_S: Final = 0.25
# How long a request may wait beyond the length of a lease, before its client is
# disconnected. Most clients time out after 5 s.
_HELD_REQUEST_MS: Final = 2000


class PrimaryLease:
    def __init__(self, server: Server, store: SharedStore) -> None:
        self._server = server
        self._store = store
        # When to check the lease again, or 0 if it is not in doubt. No timer fires
        # earlier.
        self.recheck_ms = 0
        self._doubt_since_ms = 0
        asyncio.get_running_loop().call_later(_WATCH_S, self._watch)

    def _watch(self) -> None:
        """Check the lease periodically: an idle server must notice its expiry too."""
        if not self._server.stopped.is_set():
            self.in_doubt()
            asyncio.get_running_loop().call_later(_WATCH_S, self._watch)

    def in_doubt(self) -> bool:
        """Whether the lease may have expired. If so, pause all clients."""
        if boot_seconds() <= self._store.lease_until_s:
            self.recheck_ms = 0
            return False

        server = self._server
        now_ms = server.clock.now_ms()
        if not self.recheck_ms:
            self._doubt_since_ms = now_ms
        self.recheck_ms = now_ms + _RECHECK_MS

        begin_pause(server, Pause(self.recheck_ms, everything=True))
        for connection in server.connections():
            if self._should_disconnect(connection, now_ms):
                connection.kill()
        return True

    def _should_disconnect(self, connection: Connection, now_ms: int) -> bool:
        """Whether the client should reconnect and look for the new primary."""
        # After the length of a lease, a standby has taken over, if there is one.
        lease_ms = self._server.settings.primary_lease_ms
        if (
            connection.waiter is not None
            or connection.subscriptions is not None
            or connection.tracking is not None
        ):
            # Such a client only listens, so it would never notice that it misses
            # updates.
            return self._doubt_since_ms + lease_ms < now_ms

        # A request that has not run can be retried safely. One that has run may still
        # be committed, so its client stays, unless there is a standby to take over.
        waits = connection.busy or (
            connection.output.waiting and bool(self._store.peers)
        )
        return waits and connection.active_ms + lease_ms + _HELD_REQUEST_MS < now_ms
