"""The size of a store's tables, for INFO."""

from __future__ import annotations

from contextlib import suppress
from math import inf
from typing import Final

from felixresp.clock import boot_seconds
from felixresp.storage.postgresql.connection.connecting import PG_ERRORS
from felixresp.storage.postgresql.connection.link import Links

# The two large tables, with their indexes and TOAST tables. The others have few rows.
SIZE: Final = """
select pg_total_relation_size('record') + pg_total_relation_size('frame')
"""
_FRESH_S: Final = 5.0
_SILENCE_S: Final = 2.0


class TableSize:
    """Caches the size, so that no client waits for a measurement."""

    def __init__(self, links: Links) -> None:
        self.bytes = 0
        self._links = links
        self._measured_s = -inf

    def note(self, size_bytes: int) -> None:
        self.bytes, self._measured_s = size_bytes, boot_seconds()

    def begin_measurement(self) -> bool:
        """Whether the caller is to start ``measure``."""
        if boot_seconds() - self._measured_s < _FRESH_S:
            return False
        self._measured_s = inf
        return True

    async def measure(self) -> None:
        size_bytes = self.bytes
        try:
            with suppress(*PG_ERRORS), self._links.temporary(_SILENCE_S) as link:
                ((size_bytes,),) = await link.fetch(SIZE)
        finally:
            self.note(size_bytes)
