"""Progress of a long copy or backup, and its final report of skipped keys."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sequence

from felixresp.client.errors import ReplyError
from felixresp.clock import seconds
from felixresp.commands.error_texts import escaped

SHOWN_MAX = 20  # Keys listed for each reason.
_LINE_S, _TERMINAL_S = 10.0, 0.2  # Progress intervals for a log and a terminal.


class Report:
    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self.omission_sets_status = False  # The exit status must not be 0.
        self._skipped: dict[str, list[bytes]] = {}
        self._skipped_counts: Counter[str] = Counter()
        self._omitted: dict[str, list[bytes]] = {}
        self._warnings: dict[str, list[bytes]] = {}
        self._is_terminal = sys.stderr.isatty()
        self._interval_s = _TERMINAL_S if self._is_terminal else _LINE_S
        self._next_s = seconds() + self._interval_s

    def count(self, what: str, number: int = 1) -> None:
        """Add to a counter, and print the progress if it is due."""
        self.counts[what] += number
        if seconds() >= self._next_s:
            self._next_s = seconds() + self._interval_s
            end = "\r" if self._is_terminal else "\n"
            print(self.line(), end=end, file=sys.stderr, flush=True)

    def line(self) -> str:
        counts = self.counts.items()
        return ", ".join(f"{what}: {number}" for what, number in counts if number)

    def skip(self, key: bytes, why: str) -> None:
        """Record that a key was skipped."""
        self._skipped_counts[why] += 1
        names = self._skipped.setdefault(why, [])
        if len(names) < SHOWN_MAX:
            names.append(key)

    def skip_refused(
        self, act: Callable[[Sequence[bytes]], object], keys: Sequence[bytes]
    ) -> None:
        """Run ``act`` on all keys at once. If a server refuses, retry key by key and
        skip the refused ones."""
        try:
            act(keys)
        except ReplyError as error:
            for key in keys:
                if len(keys) > 1:
                    self.skip_refused(act, [key])
                else:
                    self.skip(key, str(error))

    def omit(self, key: bytes, what: str, *, sets_status: bool = False) -> None:
        """Record that a key was copied without a part that cannot be copied."""
        _add_name(self._omitted, what, key)
        self.omission_sets_status |= sets_status

    def omitted(self) -> Iterator[str]:
        return _lines(self._omitted)

    def warn(self, name: bytes, what: str) -> None:
        """Record a risk to something that was copied in full."""
        _add_name(self._warnings, what, name)

    def warnings(self) -> Iterator[str]:
        return _lines(self._warnings)

    @property
    def skipped_count(self) -> int:
        return self._skipped_counts.total()

    @property
    def is_whole(self) -> bool:
        return not self._skipped

    def skipped(self) -> Iterator[str]:
        """Yield a line for each skipped key, with the reason."""
        for why, names in self._skipped.items():
            for name in names:
                yield f"{escaped(name).decode()}: {why}"
            more = self._skipped_counts[why] - len(names)
            if more:
                yield f"and {more} more: {why}"


def _add_name(by_text: dict[str, list[bytes]], text: str, name: bytes) -> None:
    names = by_text.setdefault(text, [])
    # Keep one name more than is shown, to know when to print "and more".
    if len(names) <= SHOWN_MAX and name not in names:
        names.append(name)


def _lines(by_text: dict[str, list[bytes]]) -> Iterator[str]:
    for text, names in by_text.items():
        listed = ", ".join(escaped(name).decode() for name in names[:SHOWN_MAX])
        if len(names) > SHOWN_MAX:
            listed += " and more"
        yield f"{listed}: {text}"
