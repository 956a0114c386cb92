"""A producer of tasks and two workers, as processes that use one name for all nodes."""

from __future__ import annotations

import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

from tests.crash.load import Broken
from tests.crash.partitions import ledger
from tests.crash.partitions.checker import lost_tasks
from tests.crash.partitions.deadlines import wait
from tests.crash.partitions.hosts import CLIENTS, NAME, NODES, WORKERS
from tests.crash.partitions.operations import TaskNote
from tests.shards.network import Network, address_of
from tests.support.children import kill_with_descendants
from tests.support.repository import ROOT
from tests.support.server_process import environment

# Only the command that follows sees the run's file "hosts" as /etc/hosts.
_MOUNT_HOSTS = 'mount --bind hosts /etc/hosts && exec "$@"'
_WITH_HOSTS = "unshare", "--mount", "--propagation=private", "sh", "-c", _MOUNT_HOSTS


class Workers:
    """The processes end with the ``stack``."""

    def __init__(self, stack: ExitStack, network: Network, directory: Path) -> None:
        self._stack, self._network, self._directory = stack, network, directory
        lines = [f"{address_of(node)} {NAME}\n" for node in NODES]
        (directory / "hosts").write_text("".join(["127.0.0.1 localhost\n", *lines]))
        produce = f"import {ledger.__name__} as ledger; ledger.produce()"
        self._producer = self._start(CLIENTS, "-c", produce)
        work = "-m", "felixresp", "worker", ledger.__name__, "--concurrency=2"
        self._workers = {host: self._start(host, *work) for host in WORKERS}

    def notes(self) -> list[TaskNote]:
        notes = []
        for file in self._directory.glob("tasks-*"):
            for line in file.read_text().split("\n")[:-1]:  # Only whole lines.
                kind, *numbers = line.split()
                notes.append(TaskNote(kind, *map(int, numbers)))
        return notes

    def wait_for_a_run(self) -> None:
        """Raises Broken."""
        wait("a task to run", lambda: any(n.kind == "run" for n in self.notes()))

    def finish(self) -> list[TaskNote]:
        """Stop the producer, and let its jobs run. Raises Broken."""
        (self._directory / ledger.STOP_FILE).touch()
        wait("the producer of tasks to end", lambda: self._producer.poll() == 0)
        with suppress(Broken):  # The checker names the jobs.
            wait("all tasks to run", lambda: not lost_tasks(self.notes()))
        return self.notes()

    def ended(self) -> list[int]:
        """The hosts whose worker does not run."""
        return [host for host, each in self._workers.items() if each.poll() is not None]

    def _start(self, host: int, *arguments: str) -> subprocess.Popen[bytes]:
        path = self._directory / f"application-{host}.log"
        with self._network.on(host), path.open("w") as log:
            process = subprocess.Popen(
                [*_WITH_HOSTS, "sh", sys.executable, *arguments],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self._directory,
                env=environment() | {"PYTHONPATH": str(ROOT)},
            )
        self._stack.callback(_kill, process)
        return process


def _kill(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is None:
        kill_with_descendants(process.pid)
    process.wait()
