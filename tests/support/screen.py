"""Runs a program in a pseudo-terminal."""

from __future__ import annotations

import fcntl
import os
import pty
import re
import select
import struct
import subprocess
import termios
import time
from collections.abc import Mapping, Sequence
from types import TracebackType
from typing import Self

_ANSWER_S = 60.0  # a lost answer fails the test instead of hanging it
CONTROL = re.compile(r"\x1b\[[?\d;]*[A-Za-z]")  # colours and the cursor's moves


class Screen:
    """Ends the program when the ``with`` block is left."""

    def __init__(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        columns: int,
        rows: int,
    ) -> None:
        self.written = ""
        self._keyboard, terminal = pty.openpty()
        fcntl.ioctl(
            terminal, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0)
        )
        # Ctrl-C only reaches those whose own terminal it is.
        self._process = subprocess.Popen(
            ["setsid", "--ctty", *command],
            env=environment,
            stdin=terminal,
            stdout=terminal,
            stderr=terminal,
        )
        os.close(terminal)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._process.kill()
        self._process.wait()
        os.close(self._keyboard)

    @property
    def text(self) -> str:
        """Without what was meant for the terminal."""
        return CONTROL.sub("", self.written).replace("\r", "")

    def wait_for(self, text: str) -> None:
        """What was written before the last call does not count."""
        start = len(self.written)
        while text not in self.written[start:]:
            assert self.read(), self.written

    def press(self, keys: str) -> None:
        os.write(self._keyboard, keys.encode())

    def end(self) -> int:
        """The exit status, when all is written."""
        while self.read():
            pass
        return self._process.wait()

    def read(self) -> bool:
        """False at the end."""
        deadline = time.monotonic() + _ANSWER_S
        while not select.select([self._keyboard], [], [], 1)[0]:
            assert time.monotonic() < deadline, self.written
        try:
            data = os.read(self._keyboard, 65536)
        except OSError:  # Linux says that nobody has the terminal any more.
            return False
        self.written += data.decode()
        return bool(data)
