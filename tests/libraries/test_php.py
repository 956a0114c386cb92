"""Symfony Messenger and Laravel, from Debian's packages, with the programs in php/."""

from __future__ import annotations

import subprocess
import threading
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from felixresp.clock import SystemClock
from felixresp.engine.due import NEVER
from tests.server.running import STORES, RunningServer
from tests.support.needs import needs
from tests.support.waiting import WAIT_S, until

PROGRAMS = Path(__file__).parent / "php"
symfony, laravel = needs("Symfony Messenger"), needs("Laravel")


class Worker:
    def __init__(self, command):
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True)
        self.lines = []
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def _read(self):
        for line in self.process.stdout:
            self.lines.append(line.strip())

    def until(self, line, count=1):
        until(lambda: self.lines.count(line) >= count or not self._reader.is_alive())
        assert self.lines.count(line) >= count, self.lines

    def end_long_job(self):
        self.until("start long")
        print(file=self.process.stdin, flush=True)
        self.until("done long")

    def kill(self):
        with self.process:
            self.process.kill()
            self._reader.join(WAIT_S)


class Site(ExitStack):
    """A server with default settings, whose time can be skipped."""

    def __init__(self, directory, framework):
        super().__init__()
        self._skipped_ns = 0
        clock = SystemClock(
            lambda: time.monotonic_ns() + self._skipped_ns,
            lambda: time.time_ns() + self._skipped_ns,
        )
        running = RunningServer(STORES["journal"](directory), clock)
        self.running = self.enter_context(running)
        self._client = running.connect()
        self.call("CONFIG", "SET", "requirepass", "SECRET")
        self._php = "php", PROGRAMS / f"{framework}.php", str(running.port)

    def call(self, *words):
        return self._client.call(*words)

    def run(self, *words):
        return subprocess.check_output([*self._php, *words], text=True, timeout=WAIT_S)

    def worker(self, word):
        worker = Worker([*self._php, "work", word])
        self.callback(worker.kill)
        return worker

    def skip(self, seconds):
        def jump(server):
            self._skipped_ns += seconds * 10**9
            server.timers.timer.due_ms = NEVER
            server.timers.timer.reschedule()

        self.running.look(jump)


def enqueue_each_kind(site):
    site.run("enqueue", "tomorrow", "86400")
    site.run("enqueue", "soon", "1")
    for job in "plain", "flaky", "broken":
        site.run("enqueue", job)


def check_each_kind(worker):
    for job in "plain", "flaky", "soon":
        worker.until(f"done {job}")
    worker.until("start broken", 2)
    started = sorted(line[6:] for line in worker.lines if line.startswith("start "))
    assert started == ["broken", "broken", "flaky", "flaky", "plain", "soon"]


@pytest.mark.slow
@symfony
def test_symfony_delays_retries_and_keeps_what_failed(tmp_path):
    with Site(tmp_path, "symfony") as site:
        enqueue_each_kind(site)

        check_each_kind(site.worker("one"))

        until(lambda: site.call("XLEN", "messages") == 0)
        assert site.run("failed") == "failed broken\n"
        assert site.call("ZCARD", "messages__queue") == 1


@pytest.mark.slow
@symfony
def test_a_job_that_kills_symfonys_only_worker_becomes_a_dead_letter(tmp_path):
    with Site(tmp_path, "symfony") as site:
        site.run("enqueue", "poison")
        site.run("enqueue", "plain")
        for _ in range(30):
            worker = site.worker("one")
            until(lambda worker=worker: worker.lines)
            if worker.lines[0] != "start poison":
                break
            site.running.until(lambda server: len(server.connections()) == 1)
            site.skip(6)  # The claim does not expire in that time.

        worker.until("done plain")
        assert site.call("XDLQ", "LEN", "messages", "symfony") == 1


@symfony
def test_symfonys_very_first_job_may_take_long(tmp_path):
    with Site(tmp_path, "symfony") as site:
        site.run("enqueue", "long")
        first = site.worker("one")
        first.until("start long")

        site.skip(59 * 60)
        site.run("enqueue", "plain")
        second = site.worker("two")
        second.until("idle")
        first.end_long_job()

        first.until("idle")  # Its ack did not throw.
        assert second.lines == ["start plain", "done plain", "idle"]
        assert site.call("XLEN", "messages") == 0


@pytest.mark.slow
@symfony
@pytest.mark.parametrize(("name", "seconds"), [("two", 30), ("one", 30), ("one", 0)])
def test_a_killed_symfony_workers_job_runs_again(tmp_path, name, seconds):
    with Site(tmp_path, "symfony") as site:
        site.run("enqueue", "long")
        first = site.worker("one")
        first.until("start long")
        site.skip(600)

        first.kill()
        site.running.until(lambda server: len(server.connections()) == 1)
        site.skip(seconds)
        if seconds:
            until(lambda: site.call("XINFO", "GROUPS", "messages")[0][-1] == 1)  # lag

        site.worker(name).end_long_job()
        until(lambda: site.call("XLEN", "messages") == 0)


@pytest.mark.slow
@laravel
def test_laravel_delays_retries_and_reports_what_failed(tmp_path):
    with Site(tmp_path, "laravel") as site:
        enqueue_each_kind(site)
        worker = site.worker("90")

        check_each_kind(worker)

        worker.until("failed broken")
        until(lambda: not site.call("EXISTS", "queues:default:reserved"))
        assert site.call("ZCARD", "queues:default:delayed") == 1


@pytest.mark.slow
@laravel
def test_a_killed_laravel_workers_job_runs_again(tmp_path):
    with Site(tmp_path, "laravel") as site:
        site.run("enqueue", "long")
        first = site.worker("1")
        first.until("start long")

        first.kill()

        site.worker("90").end_long_job()
        until(lambda: site.call("DBSIZE") == 0)
