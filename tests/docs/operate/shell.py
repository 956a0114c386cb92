"""Runs the commands of an ``sh`` block without starting a process."""

from __future__ import annotations

import shlex
from contextlib import closing, redirect_stdout
from io import BytesIO, TextIOWrapper

from felixresp.cli.subcommands import SUBCOMMANDS
from tests.docs.terminal import Terminal
from tests.support.server_process import ServerProcess


def tool(command: str, url: str) -> tuple[int, str]:
    """The exit status and the output of ``felixresp NAME ...``."""
    _, name, *words = shlex.split(command)
    printed = BytesIO()
    with redirect_stdout(TextIOWrapper(printed, "utf-8", write_through=True)):
        status = SUBCOMMANDS[name].load().run([*words, "--url", url] if url else words)
        return status, printed.getvalue().decode()


def run(block: str, server: ServerProcess) -> str:
    """What the block's calls of ``redis-cli`` and ``felixresp`` print."""
    lines = []
    with closing(Terminal(server.port)) as terminal:
        for command in block.replace("\\\n", "").splitlines():
            if command.startswith("felixresp "):
                lines.append(tool(command, server.url)[1])
            else:
                lines += terminal.ask(command.removeprefix("redis-cli "))
                assert not lines[-1].startswith("(error)"), lines
    return "\n".join(lines)
