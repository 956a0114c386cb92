"""Runs the command-line tools as a user does: from a script, or in a terminal."""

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
    """Runs tools against one server."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.environment = {
            **os.environ,
            "FELIXRESP_URL": url,
            "PYTHONPATH": str(ROOT),
            "TERM": "xterm",
        }

    def __call__(self, *words: str | bytes) -> Done:
        return fork_server.run(*words, env=self.environment)

    def lines(self, *words: str | bytes) -> list[str]:
        """The output of a call that must succeed."""
        done = self(*words)
        assert done.returncode == 0, done.stderr
        return done.stdout.splitlines()

    def json(self, *words: str | bytes) -> Any:
        """The one line that ``--json`` prints, parsed."""
        (line,) = self(*words, "--json").stdout.splitlines()
        return json.loads(line)

    def typed(self, *words: str, columns: int = 80, rows: int = 24) -> Screen:
        command = [sys.executable, "-m", "felixresp", *words]
        return Screen(command, self.environment, columns, rows)
