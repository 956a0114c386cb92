"""A server whose shared store does not answer: it waits, and does little else."""

from __future__ import annotations

import threading
import time
from typing import Any

from felixresp.config import Settings
from felixresp.server.failover.lease import _RECHECK_MS, PrimaryLease
from felixresp.server.server import Server
from felixresp.storage.base import NoAnswer
from tests.server.running import RunningServer
from tests.support.memory_store import MemoryStore

LOOKS = 10


class ExpiredLease:
    """A shared store whose lease has run out, until it is renewed."""

    def __init__(self) -> None:
        self.renewed = False
        self.enough = threading.Event()
        self._looks = 0

    @property
    def lease_until_s(self) -> float:
        self._looks += 1
        if self._looks == LOOKS:
            self.enough.set()
        return float("inf") if self.renewed else 0.0


def test_without_a_lease_it_looks_now_and_then_whatever_is_due() -> None:
    lease: Any = ExpiredLease()

    def begin(server: Server) -> None:
        server.primary_lease = PrimaryLease(server, lease)
        server.dataset.tick_soon()

    with RunningServer(MemoryStore(Settings())) as running:
        began_s = time.monotonic()
        running.look(begin)
        assert lease.enough.wait(30)
        passed_ms = (time.monotonic() - began_s) * 1000
        lease.renewed = True

        assert running.connect().call("PING") == b"PONG"
    assert passed_ms > _RECHECK_MS * LOOKS / 2


class Silent(MemoryStore):
    """Three times it does not answer."""

    silent = 3

    def tick(self, now_ms: int, *, all_submitted: bool = False) -> int | None:
        if self.silent:
            self.silent -= 1
            raise NoAnswer
        return super().tick(now_ms, all_submitted=all_submitted)


def test_what_is_due_is_tried_again_when_the_store_does_not_answer() -> None:
    store = Silent(Settings())
    with RunningServer(store) as running:
        running.connect().call("XADD", "s", "1-1", "f", "v")
        running.until(lambda _: not store.silent)

        assert running.connect().call("XLEN", "s") == 1
        assert running.deaths == []
