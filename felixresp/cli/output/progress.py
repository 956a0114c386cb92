"""What a long run tells: how far it is, and at the end what could not be done."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sequence

from felixresp.client.errors import ReplyError
from felixresp.clock import seconds
from felixresp.commands.error_texts import escaped

_SHOWN_MAX = 20  # Of each kind of trouble, so many keys are named.
_LINE_S, _TERMINAL_S = 10.0, 0.2  # A log gets a line less often than a terminal.


class Report:
    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self._left: dict[str, list[bytes]] = {}
        self._left_counts: Counter[str] = Counter()
        self._omitted: dict[str, list[bytes]] = {}
        self._is_terminal = sys.stderr.isatty()
        self._every_s = _TERMINAL_S if self._is_terminal else _LINE_S
        self._next_s = seconds() + self._every_s

    def count(self, what: str, number: int = 1) -> None:
        """And show from time to time how far it is."""
        self.counts[what] += number
        if seconds() >= self._next_s:
            self._next_s = seconds() + self._every_s
            end = "\r" if self._is_terminal else "\n"
            print(self.line(), end=end, file=sys.stderr, flush=True)

    def line(self) -> str:
        counts = self.counts.items()
        return ", ".join(f"{what}: {number}" for what, number in counts if number)

    def leave(self, key: bytes, why: str) -> None:
        """It could not be taken."""
        self._left_counts[why] += 1
        names = self._left.setdefault(why, [])
        if len(names) < _SHOWN_MAX:
            names.append(key)

    def leave_refused(
        self, act: Callable[[Sequence[bytes]], object], keys: Sequence[bytes]
    ) -> None:
        """Act on all keys at once. If a server refuses, act on each alone, and leave
        those that it refuses."""
        try:
            act(keys)
        except ReplyError as error:
            for key in keys:
                if len(keys) > 1:
                    self.leave_refused(act, [key])
                else:
                    self.leave(key, str(error))

    def omit(self, key: bytes, what: str) -> None:
        """The key was copied without something that no run can copy."""
        names = self._omitted.setdefault(what, [])
        if len(names) <= _SHOWN_MAX:
            names.append(key)

    def omitted(self) -> Iterator[str]:
        for what, names in self._omitted.items():
            shown = ", ".join(escaped(name).decode() for name in names[:_SHOWN_MAX])
            yield f"{shown}{' and more' * (len(names) > _SHOWN_MAX)}: {what}"

    @property
    def is_whole(self) -> bool:
        return not self._left

    def left(self) -> Iterator[str]:
        """A line for each key that was left, with the reason."""
        for why, names in self._left.items():
            for name in names:
                yield f"{escaped(name).decode()}: {why}"
            more = self._left_counts[why] - len(names)
            if more:
                yield f"and {more} more: {why}"
