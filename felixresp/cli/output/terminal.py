"""Standard output, which may be a terminal: its width, its colours, and a picture that
is drawn again in its place."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from shutil import get_terminal_size

from felixresp.cli.output.table import Column, draw
from felixresp.clock import SystemClock
from felixresp.display.escaping import wrapped
from felixresp.display.formatting import number

_INDENT = "  "
BOLD, GREY, RED = "1", "2", "31"
# Another screen, without a cursor; what was there before comes back with the first.
_ENTER, _LEAVE = "\x1b[?1049h\x1b[?25l", "\x1b[?25h\x1b[?1049l"
_TO_THE_TOP, _CLEAR_LINE, _CLEAR_BELOW = "\x1b[H", "\x1b[K", "\x1b[J"


class Terminal:
    def __init__(self, *, for_programs: bool = False) -> None:
        """What is for programs is written as into a file."""
        self.is_there = sys.stdout.isatty() and not for_programs
        self._has_colours = (
            self.is_there
            and not os.environ.get("NO_COLOR")
            and os.environ.get("TERM") != "dumb"
        )

    @property
    def columns(self) -> int:
        """A file has room for all: 0."""
        return get_terminal_size().columns if self.is_there else 0

    @property
    def lines(self) -> int:
        return get_terminal_size().lines

    def paint(self, text: str, style: str) -> str:
        if text and style and self._has_colours:
            return f"\x1b[{style}m{text}\x1b[m"
        return text

    def table(
        self, columns: Sequence[Column], rows: Sequence[Sequence[str]]
    ) -> Iterator[str]:
        """As wide as there is room, its titles in grey."""
        title, *rest = draw(columns, rows, self.columns)
        yield self.paint(title, GREY)
        yield from rest

    def paragraph(self, text: str) -> Iterator[str]:
        """Below what it belongs to."""
        room = max(self.columns - len(_INDENT), 0)
        yield from (f"{_INDENT}{line}" for line in wrapped(text, room))

    def tell_looked_at(self, count: int) -> None:
        self.tell(f"{number(count)} scanned")

    def tell(self, progress: str) -> None:
        """On the line that comes next; an empty one clears it."""
        if self.is_there and sys.stderr.isatty():
            sys.stderr.write(f"{progress}{_CLEAR_LINE}\r")
            sys.stderr.flush()

    def watch(self, draw: Callable[[], Sequence[str]], every_s: float) -> None:
        """Until Ctrl-C. The last picture stays."""
        signal.signal(signal.SIGINT, signal.default_int_handler)
        signal.signal(signal.SIGTERM, _end)
        clock, lines = SystemClock(), list[str]()
        if self.is_there:
            _write(_ENTER)
        try:
            while True:
                lines = list(draw())
                self._show(lines)
                clock.sleep(every_s)
        except KeyboardInterrupt:
            pass
        finally:
            if self.is_there:
                _write(_LEAVE)
                _write("".join(f"{line}\n" for line in lines))

    def _show(self, lines: Sequence[str]) -> None:
        """In a file, one picture follows the other."""
        if not self.is_there:
            _write("".join(f"{line}\n" for line in lines))
            return
        seen = lines[: self.lines - 1]
        text = "".join(f"{line}{_CLEAR_LINE}\n" for line in seen)
        _write(f"{_TO_THE_TOP}{text}{_CLEAR_BELOW}")


def _write(text: str) -> None:
    sys.stdout.write(text)
    sys.stdout.flush()


def _end(number: int, _frame: object) -> None:
    raise SystemExit(128 + number)
