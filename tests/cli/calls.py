"""Calls of felixresp as a user makes them: from a script, or typed in a terminal."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from typing import Any

from tests.support import fork_server
from tests.support.repository import ROOT
from tests.support.screen import Screen

Done = subprocess.CompletedProcess[str]


class Calls:
    """Those that ask one server."""

    def __init__(self, url: str) -> None:
        self.environment = {
            **os.environ,
            "FELIXRESP_URL": url,
            "PYTHONPATH": str(ROOT),
            "TERM": "xterm",
        }

    def __call__(self, *words: str | bytes) -> Done:
        return fork_server.run(*words, env=self.environment)

    def lines(self, *words: str | bytes) -> list[str]:
        """What a call that went well prints."""
        done = self(*words)
        assert done.returncode == 0, done.stderr
        return done.stdout.splitlines()

    def json(self, *words: str | bytes) -> Any:
        """The only line."""
        (line,) = self(*words, "--json").stdout.splitlines()
        return json.loads(line)

    def typed(self, *words: str, columns: int = 80, rows: int = 24) -> Screen:
        command = [sys.executable, "-m", "felixresp", *words]
        return Screen(command, self.environment, columns, rows)
