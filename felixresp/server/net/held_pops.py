"""Before a graceful stop, give workers time to save the jobs that they have popped.

Celery saves a popped job with a second request, often on another connection, and
forgets the job if that fails. So pops are held first, and all other requests are served
a little longer. A held pop never runs: its connection is closed with the others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection
    from felixresp.server.server import Server

POPS: Final = frozenset(
    b"lpop rpop lmpop lmove lmovem rpoplpush zpopmin zpopmax zmpop"
    b" blpop brpop blmpop blmove blmovem brpoplpush bzpopmin bzpopmax bzmpop".split()
)
# The time that a worker gets to save a popped job. The manual promises 0.25 s; the rest
# is for the network.
SAVE_S: Final = 0.3
# A stop waits only if a pop ran this recently. That is generous, as a reply may leave
# much later than its pop ran.
RECENT_POP_S: Final = 2.0
_COMMIT_S: Final = 1.0
_POLL_S: Final = 0.001
_STANDBY_EXIT_S: Final = 10.0


def is_pop(connection: Connection, request: list[bytes]) -> bool:
    """Whether the request is a pop to hold. One in MULTI is not, as the transaction can
    save its job in the same step."""
    return connection.queued is None and request[0].lower() in POPS


class HeldPops:
    """Holds the pops of all clients, or of those that one standby proxies."""

    def __init__(self, server: Server) -> None:
        self.for_all = False
        self.standbys: set[str] = set()  # The IDs of the standbys that are stopping.
        self._server = server
        self._tasks: set[asyncio.Task[None]] = set()

    async def before_stop(self) -> None:
        """Return once the server may close all connections."""
        self.for_all = True
        await self._hold_and_wait(self._server.connections())

    def before_standby_stops(self, standby: str, go_on: Callable[[], object]) -> None:
        """Call ``go_on`` once the standby may close its connections."""
        task = asyncio.create_task(self._hold_for_standby(standby, go_on))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _hold_for_standby(
        self, standby: str, go_on: Callable[[], object]
    ) -> None:
        self.standbys.add(standby)
        await self._hold_and_wait(self._proxied_by(standby))
        go_on()
        await asyncio.sleep(_STANDBY_EXIT_S)
        self.standbys.discard(standby)
        for connection in self._proxied_by(standby):
            connection.kill()

    def _proxied_by(self, standby: str) -> list[Connection]:
        return [each for each in self._server.connections() if each.relayed == standby]

    async def _hold_and_wait(self, connections: Sequence[Connection]) -> None:
        server = self._server
        for connection in connections:
            connection.hold_pops()
        since_pop_s = (server.clock.now_ms() - server.space.popped_ms) / 1000
        if since_pop_s < RECENT_POP_S:
            # The workers' time starts only once they have their replies. Otherwise a
            # slow commit could use it up, and the stop would lose their jobs.
            await self._until_replies_have_left()
            await asyncio.sleep(SAVE_S)

    async def _until_replies_have_left(self) -> None:
        committer, loop = self._server.dataset.committer, asyncio.get_running_loop()
        seq, deadline_s = committer.watermark, loop.time() + _COMMIT_S
        while committer.durable < seq and loop.time() < deadline_s:
            await asyncio.sleep(_POLL_S)
