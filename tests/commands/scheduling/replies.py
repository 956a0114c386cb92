"""Replies as the tests of the schedule read them."""

from __future__ import annotations

from typing import Any

from tests.commands.driver import Driver


def as_dict(flat: list[Any]) -> dict[str, Any]:
    return dict(zip(flat[::2], flat[1::2], strict=True))


def values(driver: Driver, field: str = "n", key: str = "s") -> list[str]:
    """That field of every entry in the stream."""
    return [as_dict(fields)[field] for _, fields in driver.show(f"XRANGE {key} - +")]


def tickets(driver: Driver, words: str = "s") -> list[str]:
    return [as_dict(row)["id"] for row in driver.show(f"XSCHEDULE LIST {words}")]


def events(driver: Driver) -> list[bytes]:
    return [change.event for change in driver.changes if change.event]
