"""Poll several streams for as many jobs as there are free slots."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any, Protocol

Entry = list[Any]  # An element of XPOLL's reply.

_TURN_S = 0.1  # A shard that does not answer holds up the others no longer than this.


class Consumer(Protocol):
    @property
    def is_stopping(self) -> bool: ...

    def free_slots(self) -> int: ...

    async def poll(self, stream: str, count: int, *, block: bool) -> list[Entry]: ...

    def start(self, stream: str, entries: list[Entry]) -> None: ...

    async def give_back(self, stream: str, entries: list[Entry]) -> None: ...


class Poller:
    """Streams with jobs take turns, so none starves. Each empty one has a blocked poll,
    so a new job starts at once; if no slot is free by then, the job is given back."""

    def __init__(self, consumer: Consumer, streams: Sequence[str]) -> None:
        self._consumer = consumer
        self._is_only_stream = len(streams) == 1
        self._turn = asyncio.Lock()  # First come, first served.
        self._changed = asyncio.Event()

    def wake(self) -> None:
        """Call this when a slot has become free, or the consumer is stopping."""
        self._changed.set()

    async def follow(self, stream: str) -> None:
        """Poll one of the streams until the consumer stops."""
        is_empty = False
        while not self._consumer.is_stopping:
            if self._is_only_stream:
                await self._wait_for_slot()
                await self._poll(stream, block=True)
            elif is_empty and self._consumer.free_slots() > 0:
                is_empty = await self._poll(stream, block=True)
            else:
                is_empty = await self._poll_in_turn(stream)

    async def _poll_in_turn(self, stream: str) -> bool:
        async with self._turn:
            await self._wait_for_slot()
            polling = asyncio.create_task(self._poll(stream, block=False))
            await asyncio.wait([polling], timeout=_TURN_S)
        return await polling

    async def _wait_for_slot(self) -> None:
        while not self._consumer.is_stopping and self._consumer.free_slots() <= 0:
            self._changed.clear()
            await self._changed.wait()

    async def _poll(self, stream: str, *, block: bool) -> bool:
        """Start what one poll brings. Return whether the stream is empty now."""
        consumer = self._consumer
        count = consumer.free_slots()
        if consumer.is_stopping or count <= 0:
            return False
        entries = await consumer.poll(stream, count, block=block)
        room = 0 if consumer.is_stopping else max(consumer.free_slots(), 0)
        consumer.start(stream, entries[:room])
        if len(entries) > room:
            await consumer.give_back(stream, entries[room:])
            return False
        return len(entries) < count
