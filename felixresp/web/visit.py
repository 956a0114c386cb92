"""One request for a page, and what becomes of it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import parse_qsl

from felixresp.client.connection import Word
from felixresp.client.errors import ReplyError
from felixresp.client.overview import NOW, read_overview
from felixresp.clock import SystemClock
from felixresp.web.links import name_from_url
from felixresp.web.sessions import Session

_TEXT_MAX = 1024  # No reason has more bytes, and nobody types more.
_NUMBER_MAX = 2**53
SKIP_MAX = 100_000  # The server takes no more.
_CLOCK = SystemClock()


@dataclass(frozen=True, slots=True)
class Page:
    template: str
    facts: Mapping[str, object]
    now: int  # It shows what was so at this time.
    status: int = 200
    every_s: float = 0  # An open page takes fresh figures so often, with its script.
    again_s: int | None = None  # It is loaded again after that, also without.


@dataclass(frozen=True, slots=True)
class Message:
    """What stands in the place of a page."""

    status: int
    title: str
    text: str = ""
    code: str = ""  # The server's own words.
    again_s: int | None = None


@dataclass(frozen=True, slots=True)
class Flash:
    """What is said above a page, once."""

    title: str
    text: str = ""
    code: str = ""
    is_bad: bool = False


@dataclass(frozen=True, slots=True)
class Redirect:
    """Another page, as the answer to a change."""

    place: str
    values: Mapping[str, Any]
    note: Flash | None = None


@dataclass(frozen=True, slots=True)
class Visit:
    session: Session
    values: Mapping[str, Sequence[str]] = field(default_factory=dict)

    async def ask(self, *words: Word) -> Any:
        """Raises Refused, SignedOut, Away."""
        return await self.session.server.ask(*words)

    def text(self, field: str) -> str:
        """What somebody typed, or chose from a list."""
        return self.values.get(field, ("",))[-1][:_TEXT_MAX]

    def name(self, field: str) -> bytes:
        """Of a key or whatever may be any bytes."""
        return name_from_url(self.values.get(field, ("",))[-1])

    def names(self, field: str) -> Sequence[bytes]:
        return [name_from_url(value) for value in self.values.get(field, ())]

    def number(self, field: str) -> int:
        text = self.text(field)
        return min(int(text), _NUMBER_MAX) if text.isascii() and text.isdigit() else 0

    @property
    def skip(self) -> int:
        """So many rows were on the pages before."""
        return min(self.number("skip"), SKIP_MAX)

    async def now(self) -> int:
        """The server's time, in unix milliseconds."""
        try:
            return read_overview(await self.ask(*NOW)).now
        except ReplyError:
            return _CLOCK.wall_ms()


def read_values(pairs: str) -> Mapping[str, Sequence[str]]:
    """Of a URL or a form. Raises ValueError for more than a page ever sends."""
    values: dict[str, list[str]] = {}
    for name, value in parse_qsl(pairs, keep_blank_values=True, max_num_fields=200):
        values.setdefault(name, []).append(value)
    return values
