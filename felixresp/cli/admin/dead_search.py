"""Dead-letter filters (reason, cause, time, text), and the scan that applies them."""

from __future__ import annotations

import os
import re
from argparse import ArgumentParser, ArgumentTypeError, Namespace
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any

from felixresp.cli.admin.queue_argument import require_group
from felixresp.cli.jobs import filters as job_filters
from felixresp.client.errors import ReplyError
from felixresp.client.round_trips import Command
from felixresp.clock import SystemClock
from felixresp.tools.display.matches import Match, letter_matches
from felixresp.tools.queries.connection import Arg, Client
from felixresp.tools.queries.details import Letter, Reason
from felixresp.tools.queries.overview import NOW, read_overview
from felixresp.tools.queries.queues import ask_each
from felixresp.tools.queries.queues.letters import LetterScan
from felixresp.tools.queries.queues.lookup import QueueGroup
from felixresp.tools.queries.queues.orphans import Orphans
from felixresp.tools.queries.queues.reasons import count_letters

_UNITS_MS = {"s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_AGE = re.compile(r"(\d{1,9})([smhd])")
ALL = 2**62  # A count that is never reached.
_PAGE = 1000


def add_filters(parser: ArgumentParser) -> None:
    group = parser.add_argument_group("filters")
    job_filters.add_filters(group, text_in="a field")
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


def _parse_time(text: str) -> int:
    """Parse a time as Unix milliseconds, or an age as a negative number."""
    if found := _AGE.fullmatch(text):
        if not int(found[1]):  # As a time it would be 1970, and select everything.
            msg = "an age must be at least 1s"
            raise ArgumentTypeError(msg)
        return -int(found[1]) * _UNITS_MS[found[2]]
    try:
        then = datetime.fromisoformat(text)
    except ValueError:
        msg = f"{text!r} is neither an age like 15m nor a time like 2030-01-31T23:59"
        raise ArgumentTypeError(msg) from None
    return int((then if then.tzinfo else then.replace(tzinfo=UTC)).timestamp() * 1000)


@dataclass(frozen=True, slots=True)
class Search:
    """A selection of one group's dead letters, in the streams ``keys`` of the queue
    ``key``. ``filters`` are XDLQ options."""

    server: Client
    key: bytes
    keys: Sequence[bytes]
    group: bytes
    filters: Mapping[str, Arg]

    @property
    def options(self) -> Sequence[Arg]:
        return [word for option in self.filters.items() for word in option]

    def text(self, option: str) -> bytes:
        """Return the value of a filter for text, which is empty if there is none."""
        value = self.filters.get(option)
        return value if isinstance(value, bytes) else b""

    def matches(self, letter: Letter) -> Sequence[Match]:
        return letter_matches(letter, self.text("TEXT"), self.text("REASONCONTAINS"))

    def until(self, ms: int) -> Search:
        """Narrow the selection to jobs dead-lettered before ``ms``."""
        return replace(self, filters={**self.filters, "UNTIL": ms})

    def request(self, key: bytes, subcommand: str, *arguments: Arg) -> Command:
        """Build an XDLQ request, with the filters last."""
        return "XDLQ", subcommand, key, self.group, *arguments, *self.options

    def ask(self, subcommand: str, *arguments: Arg) -> Mapping[bytes, Any]:
        """Return the reply of each stream."""
        return self.server.run(
            ask_each(self.keys, lambda key: self.request(key, subcommand, *arguments))
        )

    def reasons(self, *, by_pattern: bool = True) -> Sequence[Reason]:
        """Return the failure reasons, most frequent first."""
        return self.server.run(
            count_letters(self.keys, self.group, *self.options, by_pattern=by_pattern)
        )

    def letters(
        self,
        count: int,
        on_progress: Callable[[int], object] = lambda _: None,
        without: Orphans | None = None,
    ) -> Iterator[Sequence[Letter]]:
        """Yield up to ``count`` dead letters in pages, newest first. ``on_progress``
        gets the number scanned, as a text search can be slow."""
        scan, left = LetterScan(self.keys, self.group, self.options), count
        while left > 0 and not scan.is_done:
            skipped = without.count if without else 0  # Pages grow among many orphans.
            found = self.server.run(scan.step(min(left + skipped, _PAGE)))
            if without:
                found = self.server.run(without.filter_letters(found))
            if not scan.is_done:
                on_progress(scan.scanned)
            if found:
                yield found[:left]
                left -= len(found)


def refuse_empty_filters(args: Namespace) -> None:
    job_filters.refuse_empty_filters(args, "reason", "reason_contains")


def search(server: Client, queue: QueueGroup, args: Namespace) -> Search:
    """Build the selection from the command line's filters."""
    require_group(queue, "that could have dead letters")
    filters = read_filters(server, args)
    return Search(server, queue.key, queue.group_keys, queue.group, filters)


def read_filters(server: Client, args: Namespace) -> Mapping[str, Arg]:
    """Return the command line's filters as options of XDLQ."""
    shared = job_filters.read_filter(args)
    filters: dict[str, Arg] = {}
    for option, text in (
        ("REASON", args.reason),
        ("REASONIS", args.reason_is),
        ("REASONCONTAINS", args.reason_contains),
        ("PATTERN", shared.pattern),
        ("CAUSE", args.cause),
        ("TEXT", args.text),
        ("TASK", shared.task),
    ):
        if text is not None:
            filters[option] = os.fsencode(text)
    for option, ms in (("SINCE", args.since), ("UNTIL", args.until)):
        if ms is not None:
            filters[option] = ms if ms >= 0 else server_time(server) + ms
    return filters


def server_time(server: Client) -> int:
    """Return the server's time in Unix milliseconds, or ours if a shard is down."""
    try:
        return read_overview(server.ask(*NOW)).now
    except ReplyError:
        return SystemClock().wall_ms()
