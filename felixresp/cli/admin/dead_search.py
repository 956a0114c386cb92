"""Dead-letter filters (reason, cause, time, text), and the scan that applies them."""

from __future__ import annotations

import os
import re
from argparse import ArgumentParser, ArgumentTypeError, Namespace
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any

from felixresp.client.connection import Arg, Client, Request
from felixresp.client.details import REASONS_MAX, Letter, Reason
from felixresp.client.errors import ReplyError
from felixresp.client.overview import NOW, read_overview
from felixresp.client.reasons import read_reasons
from felixresp.client.reply_maps import read_map

_UNITS_MS = {"s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_AGE = re.compile(r"(\d{1,9})([smhd])")
ALL = 2**62  # A count that is never reached.
_PAGE = 1000
_END = b"0"  # Also the first cursor.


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
        "--reason-contains",
        metavar="TEXT",
        help="the failure reason has TEXT anywhere, also in its traceback",
    )
    group.add_argument(
        "--pattern",
        help="the failure reason has this pattern: its ID or its text, as 'dead list'"
        " shows them",
    )
    group.add_argument(
        "--cause",
        choices=["attempts", "consumer"],
        help="why the job was dead-lettered: it used up its attempts, or a consumer"
        " failed it permanently",
    )
    group.add_argument(
        "--since",
        type=_parse_time,
        metavar="WHEN",
        help="dead-lettered since WHEN: an age such as 30s, 15m, 2h or 7d, or a UTC"
        " time such as 2030-01-31T23:59",
    )
    group.add_argument(
        "--until",
        type=_parse_time,
        metavar="WHEN",
        help="dead-lettered before WHEN: an age such as 2h, or a UTC time",
    )
    group.add_argument("--text", help="a field of the job contains TEXT")


def _parse_time(text: str) -> int:
    """Parse a time as Unix milliseconds, or an age as a negative number."""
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
    """A selection of one group's dead letters. ``filters`` are XDLQ options."""

    server: Client
    key: bytes
    group: bytes
    filters: Mapping[str, Arg]

    def until(self, ms: int) -> Search:
        """Narrow the selection to jobs dead-lettered before ``ms``."""
        return replace(self, filters={**self.filters, "UNTIL": ms})

    def request(self, subcommand: str, *arguments: Arg) -> Request:
        """Build an XDLQ request, with the filters last."""
        options = (word for option in self.filters.items() for word in option)
        return "XDLQ", subcommand, self.key, self.group, *arguments, *options

    def ask(self, subcommand: str, *arguments: Arg) -> Any:
        return self.server.ask(*self.request(subcommand, *arguments))

    def reasons(self) -> Sequence[Reason]:
        """Return the failure reasons, most frequent first."""
        return read_reasons(self.ask("REASONS", "COUNT", REASONS_MAX))

    def patterns(self) -> Sequence[Reason]:
        """Like reasons(), but by pattern, unless the server is too old for that."""
        try:
            return read_reasons(self.ask("REASONS", "BYPATTERN", "COUNT", REASONS_MAX))
        except ReplyError:
            return self.reasons()

    def letters(
        self, count: int, on_progress: Callable[[int], object] = lambda _: None
    ) -> Iterator[Sequence[Letter]]:
        """Yield up to ``count`` dead letters in pages, newest first. ``on_progress``
        gets the number scanned, as a text search can be slow."""
        cursor, left = _END, count
        while left > 0:
            page = min(left, _PAGE)
            cursor, scanned, rows = self.ask("SCAN", cursor, "COUNT", page)
            if cursor != _END:
                on_progress(scanned)
            if rows:
                yield [read_map(Letter, row) for row in rows[:left]]
                left -= len(rows)
            if cursor == _END:
                return


def search(server: Client, args: Namespace) -> Search:
    """Build the selection from the command line's filters."""
    filters: dict[str, Arg] = {}
    for option, text in (
        ("REASON", args.reason),
        ("REASONIS", args.reason_is),
        ("REASONCONTAINS", args.reason_contains),
        ("PATTERN", args.pattern),
        ("CAUSE", args.cause),
        ("TEXT", args.text),
    ):
        if text is not None:
            filters[option] = os.fsencode(text)
    for option, ms in (("SINCE", args.since), ("UNTIL", args.until)):
        if ms is not None:
            filters[option] = ms if ms >= 0 else server_time(server) + ms
    return Search(server, os.fsencode(args.key), os.fsencode(args.group), filters)


def server_time(server: Client) -> int:
    """Return the server's time in Unix milliseconds."""
    return read_overview(server.ask(*NOW)).now
