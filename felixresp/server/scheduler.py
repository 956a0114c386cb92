"""Append scheduled entries and cron runs when the server's timer fires."""

from __future__ import annotations

from typing import TYPE_CHECKING

from felixresp.engine.due import NEVER
from felixresp.engine.scheduling.due_entries import append_due, is_due
from felixresp.system.time_zones import find_zone

if TYPE_CHECKING:
    from felixresp.server.server import Server


class Scheduler:
    """Appends one slice of what is due each time the timer fires, so that clients are
    served in between."""

    def __init__(self, server: Server) -> None:
        self._server = server
        # While more entries are due: the batch of the last slice, and when to try the
        # next.
        self._seq = 0
        self._resume_ms = NEVER

    @property
    def is_behind(self) -> bool:
        """Whether the last slice has left entries or cron runs that are due."""
        return self._resume_ms != NEVER

    def soonest_ms(self) -> int:
        """When the first entry or cron run is due, on the clock of ``now_ms``."""
        server = self._server
        if server.pause is not None or server.space.full:
            return NEVER
        if self._resume_ms != NEVER:
            return self._resume_ms
        due_ms = server.dataset.keyspace.ledger.due_queues.soonest_ms()
        return due_ms - server.wall_ms + server.now_ms

    def run(self) -> None:
        server = self._server
        dataset, now_ms = server.dataset, server.now_ms
        committer, keyspace = dataset.committer, dataset.keyspace
        self._resume_ms = NEVER
        if server.pause or server.space.full or not is_due(keyspace, server.wall_ms):
            return

        # Run the next slice only once the last is durable, as every client's reply
        # waits behind the slices that are being committed.
        awaited_seq = max(committer.submitted, committer.watermark)
        if committer.durable < min(self._seq, awaited_seq):
            self._resume_ms = now_ms + 1
            return

        self._seq = 0
        try:
            if append_due(keyspace, server.wall_ms, dataset.load, find_zone):
                self._seq, self._resume_ms = committer.open_seq, now_ms
        finally:  # A load may fail after some entries were appended.
            dataset.take_changes(now_ms)
            server.unblocker.serve()
