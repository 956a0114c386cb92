"""Standard output as a terminal: width, colours, progress and the --watch screen."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from shutil import get_terminal_size

from felixresp.cli.output.table import Column, draw
from felixresp.clock import SystemClock
from felixresp.system.processes import interruptible_waits
from felixresp.text.escaping import wrapped
from felixresp.text.formatting import number

_INDENT = "  "
BOLD, GREY, RED = "1", "2", "31"
# Enter and leave the alternate screen, with the cursor hidden.
_ENTER, _LEAVE = "\x1b[?1049h\x1b[?25l", "\x1b[?25h\x1b[?1049l"
_TO_THE_TOP, _CLEAR_LINE, _CLEAR_BELOW = "\x1b[H", "\x1b[K", "\x1b[J"


class Terminal:
    def __init__(self, *, plain: bool = False) -> None:
        """With ``plain``, write as if to a file even on a terminal."""
        self.is_tty = sys.stdout.isatty() and not plain
        self._has_colours = (
            self.is_tty
            and not os.environ.get("NO_COLOR")
            and os.environ.get("TERM") != "dumb"
        )

    @property
    def columns(self) -> int:
        """The terminal's width; 0, meaning no limit, for a file or pipe."""
        return get_terminal_size().columns if self.is_tty else 0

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
        """Yield a table that fits the terminal, with a grey header."""
        title, *rest = draw(columns, rows, self.columns)
        yield self.paint(title, GREY)
        yield from rest

    def paragraph(self, text: str) -> Iterator[str]:
        """Yield the text wrapped and indented."""
        max_width = max(self.columns - len(_INDENT), 0)
        yield from (f"{_INDENT}{line}" for line in wrapped(text, max_width))

    def show_scanned(self, count: int) -> None:
        self.show_progress(f"{number(count)} scanned")

    def show_progress(self, progress: str) -> None:
        """Show progress on the current line; an empty string clears it."""
        if self.is_tty and sys.stderr.isatty():
            sys.stderr.write(f"{progress}{_CLEAR_LINE}\r")
            sys.stderr.flush()

    @interruptible_waits()
    def watch(self, draw: Callable[[], Sequence[str]], every_s: float) -> None:
        """Redraw until Ctrl-C, then leave the last frame on the screen."""
        signal.signal(signal.SIGINT, signal.default_int_handler)
        signal.signal(signal.SIGTERM, _exit_on_signal)

        clock, lines = SystemClock(), list[str]()
        if self.is_tty:
            _write(_ENTER)
        try:
            while True:
                lines = list(draw())
                self._show(lines)
                clock.sleep(every_s)
        except KeyboardInterrupt:
            pass
        finally:
            if self.is_tty:
                _write(_LEAVE)
                _write("".join(f"{line}\n" for line in lines))

    def _show(self, lines: Sequence[str]) -> None:
        """Draw a frame. In a file or pipe, frames are appended."""
        if not self.is_tty:
            _write("".join(f"{line}\n" for line in lines))
            return
        visible = lines[: self.lines - 1]
        text = "".join(f"{line}{_CLEAR_LINE}\n" for line in visible)
        _write(f"{_TO_THE_TOP}{text}{_CLEAR_BELOW}")


def _write(text: str) -> None:
    sys.stdout.write(text)
    sys.stdout.flush()


def _exit_on_signal(number: int, _frame: object) -> None:
    raise SystemExit(128 + number)
