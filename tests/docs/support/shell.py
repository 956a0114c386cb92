"""Runs a page's commands without starting a process, or needing redis-cli or curl.

In docs/operate a block fenced as ``text`` is like one fenced as ``console``, but looks
at queues that a test has prepared. Times, durations and rates may differ from run to
run, ``...`` stands for lines that are not shown, and each question is answered ``y``.
"""

from __future__ import annotations

import io
import re
import shlex
from contextlib import closing, redirect_stderr, redirect_stdout
from string import Template
from types import SimpleNamespace
from unittest.mock import patch

from felixresp.cli.subcommands import SUBCOMMANDS
from tests.docs.support.commands import lines, split, variables
from tests.docs.support.pages import Page, local, url_of
from tests.docs.support.terminal import Terminal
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
    """Of a reader whose local server has that port."""

    def __init__(self, port: int = 0) -> None:
        self.status = 0  # Of the last command.
        self.stand_ins = {"-p 6379": f"-p {port}"}  # By the page's text.
        self.exported: dict[str, str] = {}
        self._port = port

    def run(self, *blocks: str, statuses: tuple[int, ...] = (0,)) -> str:
        """What the commands print. Each must exit with one of the statuses.

        A command for the server needs no ``redis-cli`` before it.
        """
        printed = ""
        for line in lines(*blocks):
            printed += self._run_line(line)
            assert self.status in statuses, f"{line}: status {self.status}\n{printed}"
        return printed

    def look(self, *blocks: str) -> str:
        """The same for reports, which exit with 3 if something needs attention."""
        return self.run(*blocks, statuses=(0, 3))

    def check(self, page: Page, heading: str) -> None:
        """The commands under the heading print what the page shows."""
        session = "".join(page.blocks("text", heading))
        _, *steps = re.split(r"(?m)^\$ ", session)
        assert steps, f"no commands under {heading!r}"
        for step in steps:
            command, _, shown = step.partition("\n")
            printed = self._run_line(command)
            parts = re.split(r"(?m)^\.\.\.\n", _steady(shown))
            pattern = r"(?:.*\n)+".join(map(re.escape, parts))
            assert re.fullmatch(pattern, _steady(printed)), f"{command}\n{printed}"

    def look_at_each(self, page: Page, heading: str) -> list[str]:
        """What each line of the ``sh`` blocks under the heading prints."""
        return list(map(self.look, lines(*page.blocks("sh", heading))))

    def _run_line(self, line: str) -> str:
        for shown, real in self.stand_ins.items():
            line = line.replace(shown, real)
        line = local(Template(line).safe_substitute(self.exported), url_of(self._port))
        command, _, grep = line.partition(" | grep ")
        wanted = re.compile(shlex.split(grep)[-1] if grep else "")
        printed = "".join(f"{x}\n" for x in self._lines(command) if wanted.search(x))
        for shown, real in self.stand_ins.items():
            printed = printed.replace(real, shown)
        return printed

    def _lines(self, command: str) -> list[str]:
        previous, self.status = self.status, 0
        match split(command)[0]:
            case ["felixresp", name, *words]:
                return self._felixresp(name, words)
            case ["redis-cli", *words] | [*words] if words[0].isupper():
                with closing(Terminal(self._port)) as terminal:
                    reply = terminal.ask(shlex.join(words))
                self.status = int(reply[0].startswith("(error)"))
                return reply
            case ["curl", "-s", "http://127.0.0.1:8379/metrics"]:
                with Reader(url_of(self._port)) as reader:
                    return reader.get("/metrics").html.splitlines()
            case ["export", assignment]:
                name, _, value = assignment.partition("=")
                self.exported[name] = value
                return []
            case ["echo", "$?"]:
                return [str(previous)]
        raise NotImplementedError(command)

    def _felixresp(self, name: str, words: list[str]) -> list[str]:
        printed = io.BytesIO()
        with (
            patch.dict("os.environ", variables(self._port) | self.exported, clear=True),
            patch("sys.stdin", _KEYBOARD),
            patch("signal.signal"),  # The test's process keeps its handlers.
            io.TextIOWrapper(printed, "utf-8", write_through=True) as screen,
            redirect_stdout(screen),
            redirect_stderr(screen),
        ):
            self.status = SUBCOMMANDS[name].load().run(words)
            return printed.getvalue().decode().splitlines()


def _steady(text: str) -> str:
    text = "".join(" ".join(line.split()) + "\n" for line in text.splitlines())
    for pattern, name in _VARYING.items():
        text = re.sub(pattern, name, text, flags=re.MULTILINE)
    return text
