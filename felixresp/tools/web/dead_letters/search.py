"""Incremental scan of a group's dead letters, newest first."""

from __future__ import annotations

from asyncio import Lock
from collections.abc import Sequence
from dataclasses import replace

from felixresp.clock import seconds
from felixresp.engine.groups.dlq.reasons import summary_of
from felixresp.text.escaping import whole_characters
from felixresp.tools.display.matches import Match, matches
from felixresp.tools.queries.bulk.filter import Filter
from felixresp.tools.queries.details import Letter
from felixresp.tools.queries.queues.letters import LetterScan, cursor_after
from felixresp.tools.queries.queues.lookup import QueueGroup
from felixresp.tools.web.backend import NotAllowed
from felixresp.tools.web.visit import Visit

ROWS = 20
_TURN_S = 0.2  # Scan time per request; then the page shows the progress.
_FIELDS, _NAME_BYTES, _VALUE_BYTES = 8, 100, 200


async def letter_group(visit: Visit) -> QueueGroup:
    """Return the request's group, or else the one with most dead letters."""
    found = await visit.queue(NotAllowed)
    if "group" in visit.values or not found.group_names:
        return found
    fullest = max(found.queue.groups, key=lambda one: one.dead_letters)
    return replace(found, group=fullest.name)


class Search:
    """Collects one page of dead letters. With ``all_``, it scans on to the end to count
    the matches."""

    def __init__(
        self, target: QueueGroup, filter_: Filter, start: bytes, *, all_: bool
    ) -> None:
        self.filter = filter_
        self.letters: list[Letter] = []
        self.matches: dict[tuple[bytes, bytes], Sequence[Match]] = {}  # By key and ID.
        self.next = b""  # The next page's cursor, if there is one.
        self.is_done = False
        self.scan = LetterScan(
            target.group_keys, target.group, filter_, start, self._shorten
        )
        self._all = all_
        self._lock = Lock()

    async def advance(self, visit: Visit, began_s: float) -> None:
        """Scan until done, or until the request that started at ``began_s`` has used
        its time."""
        async with self._lock:  # Two requests may share this search.
            while not self.is_done:
                await self._step(visit)
                if seconds() > began_s + _TURN_S:
                    return

    async def _step(self, visit: Visit) -> None:
        count = ROWS - len(self.letters) or ROWS * 50
        found = [*self.letters, *await visit.session.server.run(self.scan.step(count))]
        self.letters = found[:ROWS]
        if len(found) > ROWS or (len(found) == ROWS and not self.scan.is_done):
            self.next = cursor_after(self.letters[-1])
        is_full = len(self.letters) == ROWS and not self._all
        self.is_done = self.scan.is_done or is_full

    def _shorten(self, letter: Letter) -> Letter:
        """Note where a row matches, before that part is trimmed away."""
        if len(self.letters) < ROWS:
            self.matches[letter.stream, letter.id] = matches(self.filter, letter)
        return _brief(letter)


def _brief(letter: Letter) -> Letter:
    """Trim the reason and the fields to what one table row shows: pages are cached."""
    letter = replace(letter, reason=summary_of(letter.reason))
    if letter.fields is None:
        return letter
    fields = [
        (whole_characters(name[:_NAME_BYTES]), whole_characters(value[:_VALUE_BYTES]))
        for name, value in letter.fields[:_FIELDS]
    ]
    return replace(letter, fields=fields)
