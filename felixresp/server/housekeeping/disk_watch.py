"""Tell commands and the log why the store refuses writes, or checkpoints fail."""

from __future__ import annotations

from typing import Final

from felixresp.commands.context import StoreSpace
from felixresp.log import log_line
from felixresp.storage.base import Store
from felixresp.system.out_of_memory import NO_MEMORY
from felixresp.system.reasons import LoggedReasons

_REASON_MS: Final = 1000  # How often to ask the store for its reason.


class DiskWatch:
    def __init__(self, space: StoreSpace) -> None:
        self._space = space
        self._reason_due_ms = 0
        # Reasons logged since writes began to be refused.
        self._logged = LoggedReasons()
        # Errors logged since checkpoints began to fail.
        self._logged_errors = LoggedReasons()

    def note_checkpoints(self, store: Store) -> None:
        """Log when checkpoints fail or recover. In PostgreSQL they may fail while
        writes go on."""
        error = self._space.checkpoint_error = store.statistics.checkpoint_error
        if not error:
            if self._logged_errors.clear() and not store.statistics.checkpoint_failures:
                log_line("checkpoints succeed again", "info")
        elif not self._space.full and self._logged_errors.is_new(error):
            log_line(f"checkpoints fail: {error}", "error")

    def note_full(self, store: Store, now_ms: int) -> None:
        """Refuse writes, and log each reason once."""
        space, exhausted = self._space, store.exhausted()
        has_changed = not space.full or exhausted != space.exhausted
        space.full, space.exhausted = True, exhausted
        space.only_deletions = exhausted and store.takes_deletions()
        space.room_for_jobs = store.room_for_jobs()

        if has_changed or now_ms >= self._reason_due_ms:
            self._reason_due_ms = now_ms + _REASON_MS
            reason = store.write_error()
            space.lacks_memory = NO_MEMORY in reason
            # The store has its whole reserve again: finished jobs have freed what they
            # wrote.
            if store.has_reserve():
                space.written_bytes = space.least_bytes = 0
            if self._logged.is_new(reason):
                log_line(f"{reason}: commands that add data are refused", "error")
            if exhausted and self._logged.is_new("exhausted"):
                log_line("the journal is full: polls and acks are refused too", "error")

    def note_room(self) -> None:
        space = self._space
        space.full = space.lacks_memory = space.only_deletions = False
        self._logged.clear()
        log_line("there is room again: commands that add data are taken", "info")
