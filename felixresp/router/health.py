"""Which shards do not answer, so that requests that have a choice can go elsewhere.

A shard is *late* once a prompt answer is overdue, until it has answered a probe. It is
*down* once it has been late for _DOWN_S. Requests for its own keys still go to it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from math import inf
from typing import TYPE_CHECKING, Any, Final

from felixresp.clock import seconds

if TYPE_CHECKING:
    from felixresp.router.client import Client

_TICK_S: Final = 0.1
_LATE_S: Final = 0.25
_DOWN_S: Final = 0.6  # A shard is down once it has been late for this long.


class Health:
    """Tracks the late shards. ``probe`` returns when a shard has answered."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        probe: Callable[[int], Coroutine[Any, Any, None]],
    ) -> None:
        self.late: dict[int, float] = {}  # When each late shard became late.
        self._loop = loop
        self._probe = probe
        self._probes: dict[int, asyncio.Task[None]] = {}
        self._watched: set[Client] = set()
        self._probed_s: dict[int, float] = {}  # When each late shard was first probed.

    def is_down(self, shard: int) -> bool:
        return shard in self.late and seconds() - self.late[shard] >= _DOWN_S

    def note_sign_of_life(self, shard: int, opened_s: float) -> None:
        """Note an answer on a link that began to open at ``opened_s``.

        A shard that still works through the links that came before the probe is late,
        but not down. Later links prove nothing: a shard whose commits stall still
        greets them.
        """
        if shard in self.late and opened_s <= self._probed_s.get(shard, inf):
            self.late[shard] = seconds()

    def note_probe(self, shard: int) -> None:
        """Note that a probe was sent, or has failed."""
        self._probed_s.setdefault(shard, seconds())

    def watch(self, client: Client) -> None:
        """Check the client's links at the next tick. One timer serves all clients."""
        if not self._watched:
            self._loop.call_later(_TICK_S, self._tick)
        self._watched.add(client)

    def _tick(self) -> None:
        clients, self._watched = self._watched, set()
        now_s = seconds()
        for client in clients:
            awaited = [link for link in client.links.values() if link.asked_s]
            for link in awaited:
                if now_s - link.asked_s >= _LATE_S:
                    link.asked_s = now_s
                    self.suspect(link.shard)

            if awaited and not client.closed:
                self.watch(client)
            client.tick()

    def suspect(self, shard: int) -> None:
        if shard not in self.late:
            self.late[shard] = seconds()
            task = self._probes[shard] = self._loop.create_task(self._probe(shard))
            task.add_done_callback(lambda _: self._clear(shard))

    def _clear(self, shard: int) -> None:
        del self.late[shard], self._probes[shard]
        self._probed_s.pop(shard, None)

    def close(self) -> None:
        self._watched.clear()  # Or the next tick could start another probe.
        for task in self._probes.values():
            task.cancel()
