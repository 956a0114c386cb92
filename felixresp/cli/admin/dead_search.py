"""Which dead letters are meant: by reason, cause, time of death and text."""

from __future__ import annotations

import os
import re
from argparse import ArgumentParser, ArgumentTypeError, Namespace
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any

from felixresp.client.connection import Client, Request, Word
from felixresp.client.details import REASONS_MAX, Letter, Reason
from felixresp.client.overview import NOW, read_overview
from felixresp.client.reply_maps import read_map

_UNITS_MS = {"s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_AGE = re.compile(r"(\d{1,9})([smhd])")
ALL = 2**62  # There are not so many.
_PAGE = 1000
_END = b"0"  # It is the first cursor too.


def add_filters(parser: ArgumentParser) -> None:
    group = parser.add_argument_group("filters")
    group.add_argument(
        "--reason", metavar="TEXT", help="the failure reason starts with TEXT"
    )
    group.add_argument(
        "--reason-is",
        metavar="TEXT",
        help="the failure reason is exactly TEXT; '' matches jobs without a reason",
    )
    group.add_argument(
        "--cause",
        choices=["attempts", "consumer"],
        help="why the job was dead-lettered: it used up its attempts, or a consumer"
        " failed it permanently",
    )
    group.add_argument(
        "--since",
        type=_moment,
        metavar="WHEN",
        help="dead-lettered since WHEN: an age such as 30s, 15m, 2h or 7d, or a UTC"
        " time such as 2030-01-31T23:59",
    )
    group.add_argument(
        "--until",
        type=_moment,
        metavar="WHEN",
        help="dead-lettered before WHEN: an age such as 2h, or a UTC time",
    )
    group.add_argument("--text", help="a field of the job contains TEXT")


def _moment(text: str) -> int:
    """Unix milliseconds; an age is below 0."""
    if found := _AGE.fullmatch(text):
        return -int(found[1]) * _UNITS_MS[found[2]]
    try:
        then = datetime.fromisoformat(text)
    except ValueError:
        msg = f"{text!r} is neither an age like 15m nor a time like 2030-01-31T23:59"
        raise ArgumentTypeError(msg) from None
    return int((then if then.tzinfo else then.replace(tzinfo=UTC)).timestamp() * 1000)


@dataclass(frozen=True, slots=True)
class Search:
    """Dead letters of one group; ``filters`` are options of XDLQ with their values."""

    server: Client
    key: bytes
    group: bytes
    filters: Mapping[str, Word]

    def until(self, ms: int) -> Search:
        """Those of them that died before."""
        return replace(self, filters={**self.filters, "UNTIL": ms})

    def words(self, subcommand: str, *words: Word) -> Request:
        """The filters come last."""
        options = (word for option in self.filters.items() for word in option)
        return "XDLQ", subcommand, self.key, self.group, *words, *options

    def ask(self, subcommand: str, *words: Word) -> Any:
        return self.server.ask(*self.words(subcommand, *words))

    def reasons(self) -> Sequence[Reason]:
        """Most frequent first."""
        rows = self.ask("REASONS", "COUNT", REASONS_MAX)
        return [read_map(Reason, row) for row in rows]

    def letters(
        self, count: int, tell: Callable[[int], object] = lambda _: None
    ) -> Iterator[Sequence[Letter]]:
        """So many, latest first, some at a time. ``tell`` hears how many were looked
        at: a search in the fields may take long."""
        cursor, left = _END, count
        while left > 0:
            page = min(left, _PAGE)
            cursor, looked, rows = self.ask("SCAN", cursor, "COUNT", page)
            if cursor != _END:
                tell(looked)
            if rows:
                yield [read_map(Letter, row) for row in rows[:left]]
                left -= len(rows)
            if cursor == _END:
                return


def search(server: Client, given: Namespace) -> Search:
    """As the filters say that were typed."""
    filters: dict[str, Word] = {}
    for option, text in (
        ("REASON", given.reason),
        ("REASONIS", given.reason_is),
        ("CAUSE", given.cause),
        ("TEXT", given.text),
    ):
        if text is not None:
            filters[option] = os.fsencode(text)
    for option, ms in (("SINCE", given.since), ("UNTIL", given.until)):
        if ms is not None:
            filters[option] = ms if ms >= 0 else server_time(server) + ms
    return Search(server, os.fsencode(given.key), os.fsencode(given.group), filters)


def server_time(server: Client) -> int:
    """In unix milliseconds."""
    return read_overview(server.ask(*NOW)).now
