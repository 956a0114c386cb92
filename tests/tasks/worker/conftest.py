from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from felixresp.worker.client import fields_of
from tests.support.repository import ROOT
from tests.support.server_process import environment
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker import sample

SAMPLE = "tests.tasks.worker.sample:app"


class Command:
    """``felixresp worker`` in a directory, with its output in a file there."""

    def __init__(self, directory, url, words, before=""):
        self.directory = directory
        self._log = directory / "log"
        paths = filter(None, [str(ROOT), os.getenv("PYTHONPATH")])
        main = f"{before}\nfrom felixresp.cli import main\nraise SystemExit(main())"
        with self._log.open("w") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-c", main, "worker", *words, "--url", url],
                cwd=directory,
                env=environment() | {"PYTHONPATH": os.pathsep.join(paths)},
                stdout=log,
                stderr=log,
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
def start(server, client, tmp_path):  # noqa: ARG001
    started = []

    def start(*words, app=SAMPLE, url=server.url, before=""):
        sample.app.url = url
        started.append(Command(tmp_path, url, [app, *words], before))
        return started[-1]

    yield start
    for command in started:
        command.process.kill()
        command.process.wait()
        print(command.log)
    sample.app.close()


def has_ended(pid):
    try:
        return ") Z " in Path(f"/proc/{pid}/stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return True


def dead_letters(client, count):
    """Waits for that many."""
    until(lambda: client.execute_command("XDLQ LEN default workers") == count)
    letters = client.execute_command("XDLQ LIST default workers")
    return [one if isinstance(one, dict) else fields_of(one) for one in letters]
