"""A driver with a clock that tests advance: claims expire, and rates are sampled."""

from __future__ import annotations

from felixresp.engine.groups.stats.rate_sampler import RateSampler
from felixresp.engine.rates import next_minute

from .driver import WALL_MS, Driver


class ClockedDriver:
    """Both clocks show the same."""

    def __init__(self) -> None:
        self.driver = Driver()
        self.began_ms = self.driver.now_ms = self.driver.wall_ms = WALL_MS
        self._minutes = RateSampler()
        self.driver.keyspace.ledger.start_counting(WALL_MS)
        self._due_ms = next_minute(WALL_MS)

    def advance(self, passed_ms: int) -> None:
        """What the server's timer does happens at its time."""
        until_ms = self.driver.now_ms + passed_ms
        while self._due_ms <= until_ms:
            self._set_time(self._due_ms)
            ledger = self.driver.keyspace.ledger
            self._due_ms = self._minutes.run(ledger, self.driver.now_ms)
        self._set_time(until_ms)

    def to_next_minute(self) -> None:
        self.advance(next_minute(self.driver.now_ms) - self.driver.now_ms)

    def _set_time(self, now_ms: int) -> None:
        self.driver.now_ms = self.driver.wall_ms = now_ms
        keyspace = self.driver.keyspace
        keyspace.ledger.caught_up_ms = now_ms
        while (due_ms := keyspace.ledger.next_deadline()) and due_ms <= now_ms:
            keyspace.run_due_timers(now_ms)
