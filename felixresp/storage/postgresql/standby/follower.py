"""A standby's thread, which loads the data and keeps it up to date."""

from __future__ import annotations

import gc
import logging
from contextlib import suppress
from math import inf
from threading import Event, Thread
from typing import Final

from felixresp.clock import SystemClock, boot_seconds
from felixresp.config import SETTINGS, Settings
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.storage.base import new_keyspace
from felixresp.storage.postgresql.checkpoint.record_reads import Records
from felixresp.storage.postgresql.checkpoint.recovery import Recovery
from felixresp.storage.postgresql.connection.io_thread import IOThread
from felixresp.storage.postgresql.connection.link import Links
from felixresp.storage.postgresql.failover import Progress
from felixresp.storage.postgresql.standby.following import Diverged, Following
from felixresp.storage.postgresql.standby.snapshot import Snapshot
from felixresp.system.out_of_memory import describe_error

_LOG = logging.getLogger(__name__)
_POLL_S: Final = 0.1
_LAG_S: Final = 1.0  # A standby that is further behind is not ready.
_PAUSE_S: Final = 1.0  # The least time between two loads.
# A stored checkpoint may cover frames that are not written yet. If they are still
# missing after this long, they will never come.
_FRAMES_S: Final = 3.0
# Tries to catch up after a takeover. Each may fail on a connection that was lost.
_LAST_ROUNDS: Final = 3


class Follower:
    """Follows the primary in a thread, which starts at once. After any error it loads
    the data again; only a takeover reports damage."""

    def __init__(self, links: Links, io: IOThread, settings: Settings) -> None:
        self._snapshots = Snapshot(links, io), Snapshot(links, io)
        self._settings, self._initial_values = settings, _setting_values(settings)
        self._clock = SystemClock()  # Its wall time is what a takeover starts from.
        self._following: Following | None = None
        self._current_s = -inf  # The keyspace has all that was committed by this time.
        self._load_s = 0.0
        self._hurry = self._taking_over = False
        self._stopping = Event()
        self._thread = Thread(target=self._run, name="following", daemon=True)
        self._thread.start()

    def progress(self, *, hurry: bool) -> Progress:
        """Return how far this standby is. ``hurry`` says that a failover is near, which
        ends the pause before the next load."""
        self._hurry, following = hurry, self._following
        if following is None:
            return Progress()
        return Progress(boot_seconds() - self._current_s < _LAG_S, following.keep_from)

    def stop(self) -> None:
        self._stopping.set()

    def finish(self, table: Records, last: int) -> Recovery | None:
        """Stop following after the takeover, and catch up to frame ``last``. Returns
        the recovery, which now reads from ``table``, or None if the data must be loaded
        again."""
        self._taking_over = True
        self.stop()
        self._thread.join()

        following, self._following = self._following, None
        try:
            if following is not None:
                following.restart_count()
                caught_up = any(following.catch_up() for _ in range(_LAST_ROUNDS))
                if caught_up and following.take_over(table, last):
                    # The last primary's settings have been applied by now.
                    if _setting_values(self._settings) != self._initial_values:
                        following.keyspace.follow_settings(self._clock.wall_ms())
                    return following
        except Exception as error:  # A fresh load tells whether the data is damaged.
            _log_reload(error)
        finally:
            self._close_snapshots()

        del following
        # Free the old keyspace now. It has reference cycles, and the next load would
        # freeze them, so that they might never be collected.
        gc.unfreeze()
        gc.collect()
        return None

    def _run(self) -> None:
        logged = ""
        while not self._stopping.is_set():
            try:
                self._follow()
            except Exception as error:
                if self._stopping.is_set() and not self._taking_over:
                    break
                if self._following is not None or str(error) != logged:
                    logged = _log_reload(error)
                self._following, self._current_s = None, -inf
                self._close_snapshots()
            else:
                break
            self._free_and_wait()

        if not self._taking_over:
            with suppress(RuntimeError):  # The I/O thread may have ended.
                self._close_snapshots()

    def _follow(self) -> None:
        began_s = boot_seconds()
        keyspace = new_keyspace(self._settings)
        keyspace.now_ms = self._clock.wall_ms()
        following = self._following = Following(*self._snapshots, keyspace)
        complete_s = boot_seconds()
        self._load_s = complete_s - began_s

        while not self._stopping.is_set():
            began_s, keyspace.now_ms = boot_seconds(), self._clock.wall_ms()
            if following.catch_up():
                self._current_s = began_s
            if not following.awaits_frames:
                complete_s = boot_seconds()
            elif boot_seconds() - complete_s > _FRAMES_S:
                msg = f"frame {following.last_seq + 1} is missing"
                raise Diverged(msg)
            self._tidy(keyspace)
            self._stopping.wait(began_s + _POLL_S - boot_seconds())

    def _tidy(self, keyspace: Keyspace) -> None:
        """Free memory, as the timers do on a primary."""
        ledger = keyspace.ledger
        keyspace.take()
        while ledger.maintenance.trash and not self._stopping.is_set():
            ledger.maintenance.free_part()
        ledger.cache.shrink(self._settings.cache_max_bytes)

    def _free_and_wait(self) -> None:
        """Free the keyspace, and wait as long as the last load took, so that loading
        takes at most half of the time."""
        gc.unfreeze()
        if not self._stopping.is_set():
            gc.collect()
        until_s = boot_seconds() + max(self._load_s, _PAUSE_S)
        while not self._stopping.wait(_POLL_S):
            if self._hurry or boot_seconds() > until_s:
                return

    def _close_snapshots(self) -> None:
        for snapshot in self._snapshots:
            snapshot.close()


def _setting_values(settings: Settings) -> list[str]:
    return [settings.get(name) for name in SETTINGS]


def _log_reload(error: Exception) -> str:
    _LOG.warning("this standby loads the data again: %s", describe_error(error))
    return str(error)
