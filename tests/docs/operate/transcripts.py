"""Runs the commands of the operator's guides, without starting a process for each.

On those pages a block fenced as ``text`` is like one fenced as ``console``, but looks
at queues that a test has prepared. Times, durations and rates may differ from run to
run, ``...`` stands for lines that are not shown, and each question is answered ``y``.
"""

from __future__ import annotations

import io
import re
import shlex
from contextlib import closing, redirect_stderr, redirect_stdout
from types import SimpleNamespace
from unittest.mock import patch

from felixresp.cli.subcommands import SUBCOMMANDS
from tests.docs.pages import Page
from tests.docs.terminal import Terminal
from tests.support.server_process import HOST, ServerProcess
from tests.tools.web.reader import Reader

_VARYING = {
    r"\b\d{13}-\d+": "ID",
    r"(\d{4}-\d\d-\d\d )?\b\d\d:\d\d(:\d\d)?": "TIME",
    r"( <?[\d.]+ (ms|s|min|h|d)\b)+": " DURATION",
    r"(?<=DURATION) [\d.]+ [\d.]+": " RATES",
    r"(?<=^celery 350) [\d.]+": " RATE",
    r" ?[▁-█]": "",
}


def _type_yes() -> str:
    print("y")
    return "y\n"


_KEYBOARD = SimpleNamespace(
    isatty=lambda: True,
    readline=_type_yes,
    buffer=SimpleNamespace(readline=lambda _: _type_yes().encode()),
)


class Shell:
    def __init__(self, server: ServerProcess) -> None:
        self.server = server
        self.status = 0
        self.stand_ins = {"-p 6379": f"-p {server.port}"}  # By the page's text.

    def check(self, page: Page, heading: str) -> None:
        """The commands under the heading print what the page shows."""
        session = "".join(page.blocks("text", heading))
        for step in re.split(r"(?m)^\$ ", session)[1:]:
            command, _, shown = step.partition("\n")
            printed = self.run(command)
            parts = re.split(r"(?m)^\.\.\.\n", _steady(shown))
            pattern = r"(?:.*\n)+".join(map(re.escape, parts))
            assert re.fullmatch(pattern, _steady(printed)), f"{command}\n{printed}"

    def run_all(self, page: Page, heading: str) -> list[str]:
        """What each line of the ``sh`` blocks under the heading prints."""
        return list(map(self.run, "".join(page.blocks("sh", heading)).splitlines()))

    def run(self, line: str) -> str:
        for shown, real in self.stand_ins.items():
            line = line.replace(shown, real)
        command, _, grep = line.partition(" | grep ")
        wanted = re.compile(shlex.split(grep)[-1] if grep else "")
        printed = "".join(f"{x}\n" for x in self._lines(command) if wanted.search(x))
        for shown, real in self.stand_ins.items():
            printed = printed.replace(real, shown)
        return printed

    def _lines(self, command: str) -> list[str]:
        match shlex.split(command):
            case ["felixresp", name, *words]:
                return self._felixresp(name, words)
            case ["redis-cli", *words]:
                with closing(Terminal(self.server.port)) as terminal:
                    return terminal.ask(shlex.join(words))
            case ["curl", "-s", "http://127.0.0.1:8379/metrics"]:
                with Reader(self.server.url) as reader:
                    return reader.get("/metrics").html.splitlines()
            case ["echo", "$?"]:
                return [str(self.status)]
        raise NotImplementedError(command)

    def _felixresp(self, name: str, words: list[str]) -> list[str]:
        local = {
            "FELIXRESP_URL": "",
            "FELIX_BIND": HOST,
            "FELIX_PORT": str(self.server.port),
        }
        with (
            patch.dict("os.environ", local),
            patch("sys.stdin", _KEYBOARD),
            patch("signal.signal"),  # The test's process keeps its handlers.
            redirect_stdout(io.StringIO()) as screen,
            redirect_stderr(screen),
        ):
            self.status = SUBCOMMANDS[name].load().run(words)
        return screen.getvalue().splitlines()


def _steady(text: str) -> str:
    text = "".join(" ".join(line.split()) + "\n" for line in text.splitlines())
    for pattern, name in _VARYING.items():
        text = re.sub(pattern, name, text, flags=re.MULTILINE)
    return text
