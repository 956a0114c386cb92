"""Queues with a quota of five jobs a day, for tests that a rate outlasts something."""

from __future__ import annotations

from tests.support.wire import Wire

DAILY = "5 86400000"
_RATES = {
    "rate": ("rate", DAILY),
    "key-rate": ("key-field", "k", "key-max-in-flight", 0, "key-rate", DAILY),
}


def create(port: int, key: str = "calls") -> None:
    """Create a stream with a backlog, and a group for each kind of rate."""
    with Wire(port) as wire:
        wire.call_many([["XADD", key, "*", "k", "tenant"]] * 20)
        for group, settings in _RATES.items():
            wire.call("XGROUP", "CREATE", key, group, 0)
            wire.call("XGROUP", "CONFIG", "SET", key, group, *settings)


def work(port: int, count: int = 20, key: str = "calls") -> list[int]:
    """Finish up to ``count`` jobs in each group, and return how many each allowed."""
    counts = []
    with Wire(port) as wire:
        for group in _RATES:
            entries = wire.call("XPOLL", key, group, "worker", "COUNT", count) or []
            counts.append(sum(wire.call("XACK", key, group, e[0]) for e in entries))
    return counts
