"""A look through the dead letters of a group, newest first, in small steps."""

from __future__ import annotations

from asyncio import Lock
from dataclasses import replace

from felixresp.client.details import Letter
from felixresp.client.reply_maps import read_map
from felixresp.clock import seconds
from felixresp.display.escaping import whole_characters
from felixresp.web.letter_filter import LetterFilter
from felixresp.web.visit import Visit

ROWS = 20
_TURN_S = 0.2  # Then the page says how far it is.
_FIELDS, _NAME_BYTES, _VALUE_BYTES = 8, 100, 200


class Search:
    """It finds the letters of one page, and goes on to the end if it has to know how
    many match."""

    def __init__(
        self,
        place: tuple[bytes, bytes],
        wanted: LetterFilter,
        start: str,
        *,
        all_: bool,
    ) -> None:
        self.wanted = wanted
        self.letters: list[Letter] = []
        self.next = ""  # Where the next page begins; "0" if there is none.
        self.looked_at = 0
        self.matched = 0
        self.is_done = False
        self._place = place
        self._cursor = start
        self._all = all_
        self._turn = Lock()

    async def go_on(self, visit: Visit, began_s: float) -> None:
        """To its end, or as long as one page may keep the server at work: the page
        began then."""
        async with self._turn:  # Two may look at the same page.
            while not self.is_done:
                await self._step(visit)
                if seconds() > began_s + _TURN_S:
                    return

    async def _step(self, visit: Visit) -> None:
        count = ROWS - len(self.letters) or ROWS * 50
        request = *self._place, self._cursor, *self.wanted.words(), "COUNT", count
        cursor, looked_at, rows = await visit.ask("XDLQ", "SCAN", *request)
        self._cursor, self.looked_at = cursor.decode(), int(looked_at)
        self.matched += len(rows)
        if len(self.letters) < ROWS:
            self.letters += [_brief(read_map(Letter, row)) for row in rows]
            self.next = self._cursor
        is_full = len(self.letters) == ROWS and not self._all
        self.is_done = self._cursor == "0" or is_full


def _brief(letter: Letter) -> Letter:
    """With as much of its entry as one line has: pages are kept for a while."""
    if letter.fields is None:
        return letter
    fields = [
        (whole_characters(name[:_NAME_BYTES]), whole_characters(value[:_VALUE_BYTES]))
        for name, value in letter.fields[:_FIELDS]
    ]
    return replace(letter, fields=fields)
