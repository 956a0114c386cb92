"""Runs ``felixresp worker`` as a process, with its child processes."""

from __future__ import annotations

import ast
import os
import subprocess
import sys
from contextlib import chdir

import pytest

from tests.support.fork_server import Forked
from tests.support.replies import as_dict
from tests.support.repository import ROOT
from tests.support.server_process import environment
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker import sample

SAMPLE = "tests.tasks.worker.sample:app"
_MAIN = "from felixresp.cli import main; raise SystemExit(main())"
also_preloaded = pytest.mark.parametrize(
    "start", [[], ["--preload"]], ids=["spawned", "preloaded"], indirect=True
)


def _with_checked_patches(code):
    """Makes the code read each attribute before it sets it. A patch of a name that has
    moved then raises AttributeError, instead of doing nothing."""
    statements = []
    for statement in ast.parse(code).body:
        targets = statement.targets if isinstance(statement, ast.Assign) else []
        statements += [one for one in targets if isinstance(one, ast.Attribute)]
        statements.append(statement)
    return "\n".join(map(ast.unparse, statements))


class Command:
    """``felixresp worker`` in a directory, with its output in a file there."""

    def __init__(self, directory, url, words, before="", *, fork=False):
        """``before`` is Python code that the supervisor runs first. With ``fork`` it
        starts from the fork server; its children start as always."""
        self.directory = directory
        self._log = directory / "log"
        paths = filter(None, [str(ROOT), os.getenv("PYTHONPATH")])
        env = environment() | {"PYTHONPATH": os.pathsep.join(paths)}
        words = ["worker", *words, "--url", url]
        before = _with_checked_patches(before)
        with self._log.open("w") as log, open(os.devnull) as nothing, chdir(directory):
            if fork:
                stdio = nothing.fileno(), log.fileno(), log.fileno()
                self.process = Forked(words, env, stdio, before)
            else:
                command = [sys.executable, "-c", f"{before}\n{_MAIN}", *words]
                self.process = subprocess.Popen(
                    command, env=env, stdout=log, stderr=log
                )

    @property
    def log(self):
        return self._log.read_text()

    def pids(self, name):
        """Waits for the first line that the sample's tasks write to this file."""
        path = self.directory / name
        until(lambda: path.exists() and path.read_text().endswith("\n"))
        return [int(line) for line in path.read_text().split()]

    def stop(self):
        self.process.terminate()
        return self.process.wait(WAIT_S)


@pytest.fixture
def start(server, client, tmp_path, request):  # noqa: ARG001
    """Its parameter, if any, is a list of flags for each worker."""
    started = []
    flags = getattr(request, "param", [])

    def start(*words, app=SAMPLE, url=server.url, before="", fork=True):
        sample.app.url = url
        started.append(Command(tmp_path, url, [app, *words, *flags], before, fork=fork))
        return started[-1]

    yield start
    for command in started:
        command.process.kill()
        command.process.wait()
        print(command.log)
    sample.app.close()


def dead_letters(client, count):
    """Waits for that many."""
    until(lambda: client.execute_command("XDLQ LEN default workers") == count)
    letters = client.execute_command("XDLQ LIST default workers")
    return [one if isinstance(one, dict) else as_dict(one) for one in letters]
