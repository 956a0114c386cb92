"""The application of shop.py in the test's process, its workers, and their server."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from itertools import count

import redis
from kombu import pools

from tests.celery.shop import create
from tests.support.repository import ROOT
from tests.support.server_process import HOST, environment
from tests.support.waiting import until

ALONE = "--without-mingle", "--without-gossip", "--without-heartbeat"
PREFETCHING = "--prefetch-multiplier=4"  # Celery's own default.
# So that a test need not wait 5 seconds.
SHORT_GRACE = {"disconnect-grace-ms": 200, "visibility-timeout-ms": 200}
_numbers = count()


class Program:
    """A subcommand of ``celery``, with the processes that it starts."""

    def __init__(self, folder, settings, words):
        self._log = folder / f"{next(_numbers)}.log"
        variables = {
            "SHOP": json.dumps([str(folder), settings]),
            "PYTHONPATH": str(ROOT),
            "FLOWER_UNAUTHENTICATED_API": "true",
        }
        with self._log.open("w") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "celery", "-A", "tests.celery.shop", *words],
                cwd=folder,
                env=environment() | variables,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    @property
    def log(self):
        return self._log.read_text()

    def kill(self):
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


class Shop(ExitStack):
    def __init__(self, folder, port, **settings):
        super().__init__()
        self.folder = folder
        self.url = f"felixresp://{HOST}:{port}"
        self.settings = {"broker_url": self.url} | settings
        self.client = redis.Redis(HOST, port, protocol=3, decode_responses=True)
        self.callback(self.client.close)
        self.callback(pools.reset)
        self.app = self.variant()

    def variant(self, **settings):
        return self.enter_context(create(self.folder, self.settings | settings))

    def send(self, task, *args, **options):
        return self.app.tasks[task].apply_async(args, **options)

    def start(self, *words, **settings):
        program = Program(self.folder, self.settings | settings, words)
        self.callback(lambda: print(program.log))  # Shown if the test fails.
        self.callback(program.kill)
        return program

    def worker(self, *flags, grace=SHORT_GRACE, **settings):
        options = {"group_settings": grace, **settings.pop("options", {})}
        settings["broker_transport_options"] = options
        return self.start("worker", "-c1", "-linfo", *flags, **settings)

    def starts(self, name=None):
        """The names of the tasks that have started, or how often that one has."""
        file = self.folder / "starts"
        names = file.read_text().split() if file.exists() else []
        return names if name is None else names.count(name)

    def release(self, name):
        (self.folder / name).write_text("released")

    def group(self, queue="celery"):
        return self.client.execute_command("XGROUP DESCRIBE", queue, "workers")

    def until_idle(self, queue="celery"):
        until(lambda: self.group(queue)["backlog"] == 0)

    def dead_letters(self):
        return self.client.execute_command("XDLQ LIST celery workers")

    def jobs(self, state):
        scan = "XJOB SCAN celery workers", state, 0
        return self.client.execute_command(*scan)[1]

    def streams(self):
        return set(self.client.scan_iter(_type="stream"))
