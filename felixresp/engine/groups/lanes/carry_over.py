"""Carry rates and breakers, which no store has, over the undoing of a script."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from felixresp.engine.groups.lanes.limits import DeliveryLimits
from felixresp.engine.groups.lanes.rate_limits import Breaker, KeyRate, Rate
from felixresp.engine.streams.stream import Stream


class CarriedLimits:
    """Made while the script is still the current command. Its acks and nacks are taken
    out of the breakers. Its deliveries go on counting, which errs on the safe side."""

    def __init__(self, streams: Iterable[Stream]) -> None:
        self._by_number: dict[int, tuple[Rate, KeyRate, Breaker]] = {}
        for limits in _all_limits(streams):
            command, failures, is_open = limits.breaker_before
            if command == limits.group.ledger.commands_done:
                limits.breaker.failures, limits.breaker.is_open = failures, is_open
            carried = limits.rate, limits.key_rate, limits.breaker
            self._by_number[limits.group.number] = carried

    def restore(self, streams: Iterable[Stream]) -> None:
        for limits in _all_limits(streams):
            if carried := self._by_number.get(limits.group.number):
                limits.drop_lanes()  # They refer to the rate per key.
                limits.rate, limits.key_rate, limits.breaker = carried
                limits.configure(limits.group.settings)  # The script may have set any.


def _all_limits(streams: Iterable[Stream]) -> Iterator[DeliveryLimits]:
    for stream in streams:
        for group in stream.groups.values():
            if group.limits is not None:
                yield group.limits
