"""Keep a sent pop in transit a little longer, until its receiver sends something.

Celery saves a popped job with a second request, and drops the job if that fails.
Without the grace, a crash between the two would lose it. A pop that went to a router
is held until the router confirms it: the router gives the grace.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from felixresp.engine.transit import Parcel

_STEP_S: Final = 0.015  # A grace lasts one to two of these.


class PopGrace:
    """The parcels whose replies have left, by receiver, in two generations."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, clear: Callable[[list[Parcel]], None]
    ) -> None:
        self._loop = loop
        self._clear = clear
        self._young: dict[object, list[Parcel]] = {}
        self._old: dict[object, list[Parcel]] = {}
        self._held: dict[object, list[Parcel]] = {}
        self._is_timed = False

    def begin(self, receiver: object, parcels: list[Parcel]) -> None:
        earlier = self._young.get(receiver)
        if earlier is None:
            self._young[receiver] = parcels
        else:
            earlier += parcels
        if not self._is_timed:
            self._is_timed = True
            self._loop.call_later(_STEP_S, self._age)

    def hold(self, receiver: object, parcels: list[Parcel]) -> None:
        """Begin a grace without a time limit."""
        self._held.setdefault(receiver, []).extend(parcels)

    def take_back(self, receiver: object) -> list[Parcel]:
        """Return the held parcels, which stay in transit."""
        return self._held.pop(receiver, [])

    def end(self, receiver: object) -> None:
        if self._held and (parcels := self._held.pop(receiver, None)):
            self._clear(parcels)
        if self._old and (parcels := self._old.pop(receiver, None)):
            self._clear(parcels)
        if parcels := self._young.pop(receiver, None):
            self._clear(parcels)

    def end_all(self) -> None:
        """Before the data is loaded again, which would put the pops back."""
        for receiver in [*self._old, *self._young, *self._held]:
            self.end(receiver)

    def forget_all(self) -> None:
        self._young, self._old, self._held = {}, {}, {}

    def _age(self) -> None:
        over, self._old, self._young = self._old, self._young, {}
        self._is_timed = bool(self._old)
        if self._is_timed:
            self._loop.call_later(_STEP_S, self._age)
        for parcels in over.values():
            self._clear(parcels)
