"""Queries that the scheduling tests share."""

from __future__ import annotations

from tests.commands.driver import Driver
from tests.support.replies import as_dict


def values(driver: Driver, field: str = "n", key: str = "s") -> list[str]:
    """That field of every entry in the stream."""
    return [as_dict(fields)[field] for _, fields in driver.show(f"XRANGE {key} - +")]


def tickets(driver: Driver, words: str = "s") -> list[str]:
    return [as_dict(row)["id"] for row in driver.show(f"XSCHEDULE LIST {words}")]


def events(driver: Driver) -> list[bytes]:
    return [change.event for change in driver.changes if change.event]
