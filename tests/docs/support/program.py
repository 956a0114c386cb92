"""A program of a document that runs in the background of a session."""

from __future__ import annotations

import queue
import subprocess
import sys
import threading
from pathlib import Path

from tests.docs.support.commands import variables
from tests.docs.support.terminal import REPLY_S


class Program:
    """Its standard output can be waited for line by line."""

    def __init__(self, arguments: list[str], log: str, directory: Path) -> None:
        self._log = (directory / log).open("w")
        self._process = subprocess.Popen(
            [sys.executable, *arguments],
            cwd=directory,
            stdout=subprocess.PIPE,
            stderr=self._log,
            env=variables(),
            text=True,
        )
        self._lines: queue.SimpleQueue[str] = queue.SimpleQueue()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def said(self, expected: int) -> list[str]:
        """What it has printed since the last call, but not before so many lines."""
        lines: list[str] = []
        while len(lines) < expected or not self._lines.empty():
            try:
                lines.append(self._lines.get(timeout=REPLY_S))
            except queue.Empty:
                break
        return lines

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        self._reader.join()
        self._log.close()

    def _read(self) -> None:
        assert self._process.stdout
        with self._process.stdout as output:
            for line in output:
                self._lines.put(line.rstrip())
