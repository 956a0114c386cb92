"""The examples of a page as the modules and commands that its reader would have."""

from __future__ import annotations

import shlex
import sys
from types import ModuleType

import pytest

from felixresp.cli.worker import parser
from felixresp.tasks.worker import Options
from tests.docs.pages import Page
from tests.support.server_process import ServerProcess


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    directory = tmp_path_factory.mktemp("data")
    with ServerProcess.start(directory, "--durability", "none") as running:
        yield running


def new_module(name: str, monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    """An empty module that examples can import until the test ends."""
    module = ModuleType(name)
    monkeypatch.setitem(sys.modules, name, module)
    return module


def commands(page: Page, heading: str | None = None) -> list[list[str]]:
    """The words of each line of the ``sh`` blocks."""
    lines = "".join(page.blocks("sh", heading)).splitlines()
    return [shlex.split(line) for line in lines]


def worker_options(words: list[str]) -> Options:
    program, subcommand, *arguments = words
    assert program.endswith("felixresp")
    assert subcommand == "worker"
    flags = parser().parse_args(arguments)
    return Options.read(flags.app, vars(flags))
