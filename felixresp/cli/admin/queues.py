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

_DESCRIPTION = "Show which queues need attention and why, then list them, worst first."
_MORE = """
examples:
  felixresp queues --watch
  felixresp queues --match 'mail*' --sort waiting --json

Exits with status 0 if all queues are healthy, 3 if a queue needs attention,
and 1 if the server is unreachable or refuses the request.
"""
_NEEDS_A_LOOK = 3
_NO_GROUP = "no-group"  # XOVERVIEW counts these streams as idle.
# The values of --state, mapped to those of XOVERVIEW, which are accepted as well.
_STATES = {
    "attention": "look",
    "dead": "dead",
    **{one.word.lower().replace(" ", "-"): state for state, one in LOOKS.items()},
    _NO_GROUP: _NO_GROUP,
}
_SORTS = {
    "state": "state",
    "name": "key",
    "waiting": "waiting",
    "in-progress": "in-work",
    "oldest": "oldest",
    "in": "added-rate",
    "acked": "finished-rate",
    "dead": "dead-letters",
}
_SORT_ALIASES = {"queue": "name", "work": "in-progress", "done": "acked"}
_PAGE, _SKIP_MAX = 10_000, 100_000  # A server shows no more at once, and skips no more.
_FINDINGS_MAX = 7
_EVERY_MIN_S, _EVERY_MAX_S = 0.1, 86_400
_LINES_A_FINDING = 8
_HOUR_MS = 3_600_000
_REASON_COLUMNS = 60


def parser() -> ArgumentParser:
    made = Parser(prog="felixresp queues")
    invocation.describe(made, _DESCRIPTION, _MORE)
    made.add_argument(
        "url", nargs="?", default=SUPPRESS, help="server URL, the same as --url"
    )
    made.add_argument(
        "--match",
        metavar="PATTERN",
        help="only queues whose name matches this glob, such as 'mail*'",
    )
    made.add_argument(
        "--state",
        type=_state,
        choices=_STATES,
        metavar="STATE",
        help=f"only queues in this state: {', '.join(_STATES)}. 'attention' is every"
        " queue that needs attention, 'dead' every queue with dead letters",
    )
    made.add_argument(
        "--sort",
        type=lambda name: _SORT_ALIASES.get(name, name),
        choices=_SORTS,
        default="state",
        metavar="COLUMN",
        help=f"column to sort by: {', '.join(_SORTS)} (default: state)",
    )
    made.add_argument(
        "--count",
        type=int,
        default=20,
        metavar="N",
        help="number of queues to list (default: 20)",
    )
    made.add_argument("--all", action="store_true", help="list every queue")
    made.add_argument(
        "--watch", action="store_true", help="refresh the display until Ctrl-C"
    )
    made.add_argument(
        "--every",
        type=float,
        default=2.0,
        metavar="SECONDS",
        help="refresh interval of --watch (default: 2)",
    )
    return made


def _state(text: str) -> str:
    """Accept a state as the table prints it, or as XOVERVIEW names it."""
    name = text.lower().replace(" ", "-")
    return next((key for key, state in _STATES.items() if state == name), name)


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
            away = f"Server unreachable since {since}. These figures are stale."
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
        if given.state == _NO_GROUP:
            idle = self._all_pages([*words, "STATE", "idle"])
            rows = [row for row in idle.rows if not row.groups]
            listed = rows if given.all else rows[: max(given.count, 0)]
            return replace(idle, rows=listed, matching=len(rows))
        if given.state:
            words += ["STATE", _STATES[given.state]]
        if given.all:
            return self._all_pages(words)
        return read_overview(self._server.ask(*words, "COUNT", given.count))

    def _all_pages(self, words: Sequence[Word]) -> Overview:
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
        text = shown(reason)
        if self.terminal.is_there:
            text = cut(text, _REASON_COLUMNS)
        return finding(found.stream, found.group, now, text)
