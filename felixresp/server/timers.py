"""The server's single timer, and the work that runs when it fires.

Firing early is harmless, so the timer is moved when a deadline comes earlier, but not
when one is cancelled.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from felixresp.engine.due import NEVER
from felixresp.engine.groups.stats.rate_sampler import RateSampler
from felixresp.engine.rates import next_minute
from felixresp.log import log_exception, log_line
from felixresp.server.effects import end_pause
from felixresp.server.housekeeping.heap_trimmer import HeapTrimmer
from felixresp.server.result_sweeper import ResultSweeper
from felixresp.server.scheduler import Scheduler
from felixresp.server.turn import Turn
from felixresp.storage.base import NoAnswer
from felixresp.system.gc_tuning import collect_if_overdue

if TYPE_CHECKING:
    from felixresp.server.server import Server


_IDLE_CHECK_MS: Final = 1000
_GC_CHECK_MS: Final = 250
# The shortest and the longest slice of time for freeing deleted data.
_FREEING_NS: Final = 1_000_000
_FREEING_NS_MAX: Final = 20_000_000
# Items of the trash that are freed between two readings of the clock.
_FREED_PARTS: Final = 8
_EVICTION_MS: Final = 60_000  # Interval of the scan for unused groups.


class Timers:
    """Runs claim and key expiry, block and idle timeouts, lazy commits, store ticks."""

    def __init__(
        self,
        server: Server,
        loop: asyncio.AbstractEventLoop,
        turn: Turn,
        fatal: Callable[[str], None],
    ) -> None:
        self._server = server
        self._fatal = fatal
        # When the last slice of freeing ended; 0 if it emptied the trash.
        self._freed_ns = 0
        self.restart(server.usage.started_ms)
        now_ms = server.clock.now_ms
        self.timer = Timer(loop, turn, now_ms, self.soonest_ms, self._on_timer)

    def restart(self, now_ms: int) -> None:
        """Schedule all periodic work from this time on."""
        server, dataset = self._server, self._server.dataset
        self._idle_check_ms = self._gc_check_ms = self._maintenance_ms = now_ms
        self._eviction_ms = now_ms + _EVICTION_MS
        self._sample_ms = next_minute(now_ms)

        self._rate_sampler = RateSampler()
        self._scheduler = Scheduler(server)
        self._results = ResultSweeper(server)
        self._heap = HeapTrimmer(
            now_ms,
            lambda: dataset.keyspace.ledger.cache.bytes,
            dataset.store.release_memory,
        )

    def run_now(self) -> bool:
        """Fire the timer, outside any turn. Return whether more work is due."""
        self.timer.fire()
        return self.soonest_ms() <= self._server.now_ms or self._scheduler.is_behind

    def end_minute_before(self, later_ms: int) -> None:
        """Close this minute's statistics before the clock jumps to ``later_ms``.

        The timer would count this minute's jobs for the last minute of the jump.
        """
        end_ms, ledger = self._sample_ms, self._server.dataset.keyspace.ledger
        while self._sample_ms == end_ms <= later_ms:
            self._sample_ms = self._rate_sampler.run(ledger, end_ms)

    def _on_timer(self) -> None:
        try:
            self._run_due()
        except NoAnswer as error:  # The work is still due, and will be retried.
            log_line(str(error))
        except Exception:  # A retry would fail the same way, in a busy loop.
            log_exception()
            self._fatal("work that was due failed")
            raise

    def _run_due(self) -> None:
        """Run all work that is due, unless this server may no longer be the primary."""
        server = self._server
        if server.primary_lease is not None and server.primary_lease.in_doubt():
            return

        server.read_clocks()
        now_ms, dataset = server.now_ms, server.dataset
        # Submit the changes from startup before a checkpoint can begin.
        dataset.take_changes(now_ms)

        next_timeout_ms = self._next_timeout_ms()
        if next_timeout_ms <= now_ms:
            # Serve earlier input first, or a claim could expire although its ack
            # arrived in time. catch_up() may repeat an earlier result, which lies in
            # the future if DEBUG ADVANCE RESET has moved the clock back since.
            caught_up_ms = min(server.catch_up(now_ms), now_ms)
            # If earlier input is still waiting, the timer fires again at once.
            if next_timeout_ms <= caught_up_ms:
                self._expire(caught_up_ms)

        lazy_due_ms = dataset.committer.lazy_due_ms
        if lazy_due_ms is not None and lazy_due_ms <= now_ms:
            dataset.committer.commit()
        if dataset.tick_due_ms <= now_ms:
            dataset.tick(now_ms)
            server.check_disk_space()
        dataset.note_checkpoints()

        self._empty_trash()
        # The timer is not set for this, so an idle server is not woken.
        if self._gc_check_ms <= now_ms:
            self._gc_check_ms = now_ms + _GC_CHECK_MS
            collect_if_overdue()

        dataset.backups.enforce_limits(now_ms)
        if server.pause and server.pause.until_ms <= now_ms:
            end_pause(server)

        if self._eviction_ms <= now_ms and dataset.evict_groups(now_ms):
            self._eviction_ms = now_ms + _EVICTION_MS
        if self._sample_ms <= now_ms:
            ledger = dataset.keyspace.ledger
            self._sample_ms = self._rate_sampler.run(ledger, now_ms)

        self._maintenance_ms = min(
            self._eviction_ms, self._sample_ms, server.outage_watch.due_ms
        )
        if not dataset.store.saving:
            self._maintenance_ms = min(self._maintenance_ms, self._heap.check(now_ms))

        self._flush_group_log(now_ms)
        if server.settings.maxmemory and self._results.run():
            self._maintenance_ms = now_ms
        self._scheduler.run()

    def _flush_group_log(self, now_ms: int) -> None:
        """Write the groups' log lines that are due.

        This needs no deadline of its own: the outage watch has the timer fire every
        second.
        """
        dataset = self._server.dataset
        if not dataset.keyspace.ledger.group_log.flush(now_ms):
            self._maintenance_ms = now_ms
        dataset.log_notices()

    def _empty_trash(self) -> None:
        """Free a slice of what was deleted. After a long turn the slice is longer, or
        busy clients could fill the trash faster than it is emptied."""
        maintenance, clock = (
            self._server.dataset.keyspace.ledger.maintenance,
            self._server.clock,
        )
        if maintenance.trash:
            now_ns = clock.ns()
            share_ns = (now_ns - self._freed_ns) // 4 if self._freed_ns else 0
            until_ns = now_ns + min(max(share_ns, _FREEING_NS), _FREEING_NS_MAX)
            while maintenance.trash and clock.ns() < until_ns:
                for _ in range(_FREED_PARTS):
                    maintenance.free_part()
        self._freed_ns = clock.ns() if maintenance.trash else 0

    def _expire(self, now_ms: int) -> None:
        """Expire claims, waits and idle clients. All input from before ``now_ms`` has
        been served."""
        server, dataset = self._server, self._server.dataset
        deadline_ms = dataset.keyspace.ledger.next_deadline()
        if deadline_ms is not None and deadline_ms <= now_ms:
            is_barred = server.space.full and server.space.exhausted
            is_barred = is_barred or server.pause is not None
            dataset.keyspace.ledger.writes_are_barred = is_barred
            dataset.run_due_timers(now_ms)
            server.unblocker.serve()

        server.unblocker.serve_claims(now_ms)
        self.time_out_waits(now_ms)
        if server.settings.timeout and self._idle_check_ms <= now_ms:
            self._close_idle(now_ms)

    def time_out_waits(self, now_ms: int) -> None:
        """End the blocked calls whose timeout is over by ``now_ms``."""
        while waiter := self._server.waiters.pop_due(now_ms):
            waiter.connection.reply(waiter.timeout)
            waiter.connection.resume()

    def soonest_ms(self) -> int:
        """A lower bound for the next deadline. Every turn calls this, so it is kept
        cheap: it may return a deadline that has since been cancelled."""
        server = self._server
        if server.primary_lease is not None and server.primary_lease.recheck_ms:
            return server.primary_lease.recheck_ms

        dataset, waiters = server.dataset, server.waiters
        keyspace = dataset.keyspace
        if keyspace.ledger.maintenance.trash:
            return 0

        soonest_ms = min(self._maintenance_ms, dataset.tick_due_ms)
        soonest_ms = min(soonest_ms, keyspace.ledger.deadlines.soonest_ms)
        soonest_ms = min(soonest_ms, keyspace.ledger.sweeps.soonest_ms)
        soonest_ms = min(soonest_ms, waiters.deadlines.soonest_ms)
        soonest_ms = min(soonest_ms, waiters.retries_due.soonest_ms)

        expiry_ms = keyspace.next_expiry_ms()
        # Key expiries are in wall-clock time.
        if expiry_ms != NEVER and server.active_expiry and server.pause is None:
            soonest_ms = min(soonest_ms, expiry_ms - server.wall_ms + server.now_ms)
        if keyspace.ledger.due_queues.soonest_ms() != NEVER:
            soonest_ms = min(soonest_ms, self._scheduler.soonest_ms())

        lazy_due_ms = dataset.committer.lazy_due_ms
        if lazy_due_ms is not None:
            soonest_ms = min(soonest_ms, lazy_due_ms)
        if server.pause is not None:
            soonest_ms = min(soonest_ms, server.pause.until_ms)
        if server.settings.timeout:
            soonest_ms = min(soonest_ms, self._idle_check_ms)
        return soonest_ms

    def _next_timeout_ms(self) -> int:
        """The earliest time at which a claim, a wait or an idle client may time out.

        The process may have stalled past that time, so pending input must be served
        before anything times out.
        """
        ledger, waiters = self._server.dataset.keyspace.ledger, self._server.waiters
        return min(
            ledger.deadlines.soonest_ms,
            ledger.sweeps.soonest_ms,
            waiters.deadlines.soonest_ms,
            waiters.retries_due.soonest_ms,
            self._idle_check_ms if self._server.settings.timeout else NEVER,
        )

    def _close_idle(self, now_ms: int) -> None:
        self._idle_check_ms = now_ms + _IDLE_CHECK_MS
        latest_ms = now_ms - self._server.settings.timeout * 1000
        for connection in self._server.connections():
            if connection.active_ms < latest_ms and not (
                connection.blocked or connection.monitoring or connection.subscriptions
            ):
                connection.time_out(now_ms)


class Timer:
    """Calls ``fire`` at ``next_ms``, on the clock of ``now_ms``."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        turn: Turn,
        now_ms: Callable[[], int],
        next_ms: Callable[[], int],
        fire: Callable[[], None],
    ) -> None:
        self._loop = loop
        self._turn = turn
        self._now_ms = now_ms
        self._next_ms = next_ms
        self._fire = fire

        self.due_ms = NEVER
        self._cancelled = False
        self._handle: asyncio.Handle | None = None

    def touch(self) -> None:
        """Reschedule soon, as a deadline may be earlier now. The end of every turn does
        so anyway."""
        if not self._turn.running:
            self._turn.at_end(self.reschedule)

    def cancel(self) -> None:
        self._cancelled = True
        if self._handle is not None:
            self._handle.cancel()

    def reschedule(self) -> None:
        due_ms = self._next_ms()
        if self._cancelled or self.due_ms <= due_ms:
            return

        if self._handle is not None:
            self._handle.cancel()
        self.due_ms = due_ms
        delay_ms = max(0, due_ms - self._now_ms())
        self._handle = self._loop.call_later(delay_ms / 1000, self.fire)

    def fire(self) -> None:
        if self._handle is not None:
            self._handle.cancel()
            self._handle = None
        # With a due time of 0, turns that the callback runs do not reschedule the
        # timer.
        self.due_ms = 0
        try:
            self._fire()
        finally:
            self.due_ms = NEVER
        self.reschedule()
