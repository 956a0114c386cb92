"""A driver whose time goes on: claims end, and each minute is counted."""

from __future__ import annotations

from felixresp.engine.groups.stats.rate_sampler import RateSampler
from felixresp.engine.rates import next_minute

from .driver import WALL_MS, Driver


class Moving:
    """Both clocks show the same."""

    def __init__(self) -> None:
        self.driver = Driver()
        self.began_ms = self.driver.now_ms = self.driver.wall_ms = WALL_MS
        self._minutes = RateSampler()
        self.driver.keyspace.ledger.start_counting(WALL_MS)
        self._due_ms = next_minute(WALL_MS)

    def on(self, passed_ms: int) -> None:
        """What the server's timer does happens at its time."""
        until_ms = self.driver.now_ms + passed_ms
        while self._due_ms <= until_ms:
            self._be(self._due_ms)
            ledger = self.driver.keyspace.ledger
            self._due_ms = self._minutes.run(ledger, self.driver.now_ms)
        self._be(until_ms)

    def to_next_minute(self) -> None:
        self.on(next_minute(self.driver.now_ms) - self.driver.now_ms)

    def _be(self, now_ms: int) -> None:
        self.driver.now_ms = self.driver.wall_ms = now_ms
        keyspace = self.driver.keyspace
        keyspace.ledger.caught_up_ms = now_ms
        while (due_ms := keyspace.ledger.next_deadline()) and due_ms <= now_ms:
            keyspace.run_due_timers(now_ms)
