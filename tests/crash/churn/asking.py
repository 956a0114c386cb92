"""Questions to servers that may still be recovering."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from redis.exceptions import RedisError

from tests.support.waiting import WAIT_S
from tests.support.wire import Wire

DEADLINE_S = 2 * WAIT_S
_POLL_S = 0.1
_ID_AND_LIST = ("CLIENT", "ID"), ("CLIENT", "LIST")


def eventually[T](check: Callable[..., T], *arguments: object) -> T:
    """Repeat a check until it passes. At the deadline, raise its last failure."""
    end_s = time.monotonic() + DEADLINE_S
    while True:
        try:
            return check(*arguments)
        except AssertionError, RedisError, OSError:
            if time.monotonic() > end_s:
                raise
        time.sleep(_POLL_S)


def ask(port: int, request: str) -> Any:
    with Wire(port, WAIT_S) as wire:
        return wire.call(*request.split())


def info(port: int) -> dict[str, str]:
    return _fields(ask(port, "INFO server clients stats"))


def other_clients(port: int) -> list[dict[str, str]]:
    """The rows of CLIENT LIST, without that of the connection that asks."""
    with Wire(port, WAIT_S) as wire:
        return _other_rows(*wire.call_many(_ID_AND_LIST))


def clients_and_waiters(port: int) -> tuple[list[dict[str, str]], int]:
    """A shard's other clients, and its number of waiters at the same moment."""
    requests = [("MULTI",), *_ID_AND_LIST, ("INFO", "clients"), ("EXEC",)]
    with Wire(port, WAIT_S) as wire:
        own_id, clients, section = wire.call_many(requests)[-1]
    return _other_rows(own_id, clients), int(_fields(section)["blocked_clients"])


def _fields(text: bytes) -> dict[str, str]:
    lines = text.decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


def _other_rows(own_id: int, text: bytes) -> list[dict[str, str]]:
    lines = text.decode().splitlines()
    rows = [dict(field.split("=", 1) for field in line.split()) for line in lines]
    return [row for row in rows if int(row["id"]) != own_id]
