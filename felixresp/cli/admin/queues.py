"""``felixresp queues``: what needs a look and why, then all queues."""

from __future__ import annotations

import os
from argparse import SUPPRESS, ArgumentParser, Namespace
from collections.abc import Sequence
from dataclasses import replace

from felixresp.cli.admin import invocation, queue_tables
from felixresp.cli.failures import Parser
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.terminal import RED, Terminal
from felixresp.client.connection import Client, Word
from felixresp.client.details import Reason
from felixresp.client.errors import FatalError, ReplyError
from felixresp.client.overview import Overview, Stream, read_overview
from felixresp.client.reply_maps import read_map
from felixresp.display.diagnosis import LOOKS, Finding, finding, findings
from felixresp.display.escaping import cut, shown
from felixresp.display.formatting import moment

_DESCRIPTION = "Shows which queues need a look and why, then all of them, worst first."
_MORE = """
examples:
  felixresp queues --watch
  felixresp queues --match 'mail*' --sort waiting --json

It ends with 0 if all is well, with 3 if a queue needs a look, with 1 if nobody knows.
"""
_NEEDS_A_LOOK = 3
_STATES = ("look", "dead", *LOOKS)  # The first two are of several states.
_SORTS = {
    "state": "state",
    "name": "key",
    "waiting": "waiting",
    "work": "in-work",
    "oldest": "oldest",
    "in": "added-rate",
    "done": "finished-rate",
    "dead": "dead-letters",
}
_PAGE, _SKIP_MAX = 10_000, 100_000  # A server shows no more at once, and skips no more.
_FINDINGS_MAX = 7
_EVERY_MIN_S, _EVERY_MAX_S = 0.1, 86_400
_LINES_A_FINDING = 8
_HOUR_MS = 3_600_000
_REASON_COLUMNS = 60


def parser() -> ArgumentParser:
    made = Parser(prog="felixresp queues")
    invocation.describe(made, _DESCRIPTION, _MORE)
    made.add_argument("url", nargs="?", default=SUPPRESS, help="the same as --url")
    made.add_argument("--match", metavar="PATTERN", help="only names like 'mail*'")
    made.add_argument(
        "--state",
        choices=_STATES,
        metavar="STATE",
        help=f"only these: {', '.join(_STATES)}",
    )
    made.add_argument(
        "--sort",
        choices=_SORTS,
        default="state",
        metavar="COLUMN",
        help=f"first by one of {', '.join(_SORTS)}",
    )
    made.add_argument(
        "--count", type=int, default=20, metavar="N", help="so many queues (20)"
    )
    made.add_argument("--all", action="store_true", help="every queue")
    made.add_argument(
        "--watch", action="store_true", help="show them again and again, until Ctrl-C"
    )
    made.add_argument(
        "--every", type=float, default=2.0, metavar="SECONDS", help="for --watch (2)"
    )
    return made


def run(words: Sequence[str]) -> int:
    """The exit status."""
    given = parser().parse_intermixed_args(words)
    return invocation.perform(_run, given)


def _run(server: Client, given: Namespace) -> int:
    view = _View(server, given)
    if given.watch:
        every_s = min(max(_EVERY_MIN_S, given.every), _EVERY_MAX_S)
        view.terminal.watch(view.lines_or_last, every_s)
    else:
        for line in view.lines():
            print(line)
    return view.status


class _View:
    """Asks the server, and shows what it answers."""

    def __init__(self, server: Client, given: Namespace) -> None:
        self.terminal = Terminal(for_programs=given.json)
        self.status = 0
        self._given = given
        self._server = server
        self._last: Sequence[str] = ()
        self._last_ms = 0

    def lines_or_last(self) -> Sequence[str]:
        """Without an answer the last ones stay, and say how old they are."""
        try:
            self._last = self.lines()
        except FatalError:
            if not self._last or self._given.json:
                raise
            since = moment(self._last_ms, self._last_ms)
            away = f"No answer since {since}. What you see is from then."
            return [self.terminal.paint(away, RED), *self._last[1:]]
        return self._last

    def lines(self) -> Sequence[str]:
        given = self._given
        overview = self._ask()
        self._last_ms = overview.now
        self.status = _NEEDS_A_LOOK if overview.to_look_at else 0
        if given.json:
            return [json_line(overview)]
        if given.match and not overview.streams:
            return [f"No queue matches {shown(os.fsencode(given.match))}"]
        found = [self._with_reason(one, overview.now) for one in findings(overview)]
        lines = queue_tables.lines(self.terminal, overview, found, is_all=given.all)
        return list(lines)

    @property
    def _findings_max(self) -> int:
        """While somebody watches, the table has to be seen too."""
        if not self._given.watch:
            return _FINDINGS_MAX
        return min(_FINDINGS_MAX, max(1, self.terminal.lines // _LINES_A_FINDING))

    def _ask(self) -> Overview:
        given = self._given
        words: list[Word] = ["XOVERVIEW", "SORT", _SORTS[given.sort]]
        words += ["WORST", self._findings_max]
        if given.match:
            words += ["MATCH", os.fsencode(given.match)]
        if given.state:
            words += ["STATE", given.state]
        if not given.all:
            return read_overview(self._server.ask(*words, "COUNT", given.count))
        # A row may move to another page meanwhile; each stream is shown once.
        rows: dict[bytes, Stream] = {}
        for skip in range(0, _SKIP_MAX + 1, _PAGE):
            page = self._server.ask(*words, "SKIP", skip, "COUNT", _PAGE)
            overview = read_overview(page)
            rows |= {row.key: row for row in overview.rows}
            if len(overview.rows) < _PAGE:
                break
        return replace(overview, rows=list(rows.values()))

    def _with_reason(self, found: Finding, now: int) -> Finding:
        """New dead letters say why they are there, if this user may know."""
        if found.group.state != "dying":
            return found
        words = "XDLQ", "REASONS", found.stream.key, found.group.name
        try:
            reasons = self._server.ask(*words, "SINCE", now - _HOUR_MS, "COUNT", 1)
        except ReplyError:
            return found
        reason = read_map(Reason, reasons[0]).reason if reasons else b""
        text = cut(shown(reason), _REASON_COLUMNS)
        return finding(found.stream, found.group, now, text)
