"""A full tablespace: commands that add data are refused, and those that delete go on.

PostgreSQL does not tell how much space is left, and deleting needs commits too. So some
rows of padding lie in the table of frames. When a commit does not fit they are deleted
and vacuumed: their pages are then free for frames, and for nothing else.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import cycle
from typing import Final

from felixresp.config import MiB
from felixresp.storage.postgresql.connection.connecting import PG_ERRORS, DiskFull
from felixresp.storage.postgresql.connection.link import Link, Links

_RESERVE_BYTES: Final = MiB  # Reserved twice: for small frames, and for those in TOAST.
_ROW_BYTES: Final = 512
_HEADROOM: Final = 4  # Writes resume once this multiple of the reserve is free.
_RETRY_S: Final = 1.0
_VACUUM_S: Final = 30.0
_SILENCE_S: Final = 5.0

_PAD: Final = """
insert into frame select -1, -n, repeat('0', {})::bytea
from generate_series({}, {}) as n on conflict do nothing;
"""
_ROWS: Final = _RESERVE_BYTES // _ROW_BYTES
_FILL: Final = _PAD.format(_ROW_BYTES, 2, _ROWS) + _PAD.format(_RESERVE_BYTES, 1, 1)
# Inserts that test for free space. Deleted frames leave their space in the table or in
# its TOAST table, so there is a probe for each, and either will do.
_PROBES: Final = (
    _PAD.format(_HEADROOM * _RESERVE_BYTES, _ROWS + 1, _ROWS + 1),
    _PAD.format(_ROW_BYTES, _ROWS + 1, _ROWS + _HEADROOM * _ROWS),
)
_DROP_PROBE: Final = f"delete from frame where partition = -1 and -seq > {_ROWS};"
# Once ``record`` has a row, vacuum creates its free space and visibility maps. That
# must happen early, because it would fail on a full disk.
_PAD_RECORDS: Final = """
insert into record values (-1, 'padding', '', repeat('0', 10000)::bytea)
on conflict do nothing
"""
_EXISTS: Final = "select 1 from frame where partition = -1 and seq = -1"
_RELEASE: Final = "delete from frame where partition = -1"
_FRAMES: Final = "vacuum (index_cleanup {}, truncate false) frame"
_RECORDS: Final = "vacuum (index_cleanup {}, skip_locked) record"


class Reserve:
    """Keeps the padding rows, and tracks whether the disk is full. Its coroutines run
    on the I/O thread."""

    def __init__(self, links: Links) -> None:
        self.full = False  # Commands that add data are refused.
        self.exhausted = False  # The reserve is used up: every write is refused.
        self.checkpoint_fits = True
        self._links = links
        self._task: asyncio.Task[None] | None = None

    async def restore(self) -> None:
        """In the background: wait for free space if need be, and fill the reserve."""
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._restore())

    async def note_full(self) -> None:
        self.full = True
        await self.restore()

    async def release(self) -> None:
        """Make room for a commit that did not fit. Raises one of PG_ERRORS."""
        self.full = True
        try:
            with self._links.temporary(_SILENCE_S) as link, suppress(DiskFull):
                await link.execute(_RELEASE)
                await _vacuum(link, _FRAMES)
        finally:
            await self.restore()

    async def _restore(self) -> None:
        for probe in cycle(_PROBES):
            with self._links.temporary(_VACUUM_S) as link, suppress(*PG_ERRORS):
                try:
                    if await self._fill(link, probe):
                        return
                except DiskFull:
                    self.full = True
                    await _vacuum(link, _FRAMES)  # The failed rows took space.
            if not self.full:
                await asyncio.sleep(_RETRY_S)

    async def _fill(self, link: Link, probe: str) -> bool:
        """Try to put the reserve in place; return whether it is, with space to
        spare."""
        if not self.full:
            if not await link.fetch(_EXISTS):
                await link.execute(_FILL + _PAD_RECORDS)
                await _vacuum(link, _RECORDS)
                await _vacuum(link, _FRAMES)
            return not self.full

        await asyncio.sleep(_RETRY_S)
        await _vacuum(link, _RECORDS)
        if not self.checkpoint_fits:
            return False

        await _vacuum(link, _FRAMES)
        await link.execute(probe + _FILL + _DROP_PROBE)
        self.full = self.exhausted = False
        return True


async def _vacuum(link: Link, statement: str) -> None:
    try:
        await link.execute(statement.format("on"))
    except DiskFull:  # An index may need a new file to note its free pages.
        await link.execute(statement.format("off"))
