"""Enqueueing and the tools in a simulation of Windows, with a server on Linux."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from felixresp.cli.subcommands import SUBCOMMANDS
from felixresp.storage.checkpoint.backup_file import BackupFile
from tests.support.server_process import HOST, ServerProcess
from tests.system.simulated import Simulated

pytestmark = pytest.mark.slow(everywhere=True)

TASKS = """
import os
from felixresp.tasks import App

app = App(os.environ["FELIXRESP_URL"])

@app.task(queue="sums")
def add(a: int, b: int) -> int:
    return a + b
"""
ENQUEUE = """
import asyncio, os
import felixresp.worker
from sums import add

assert add.enqueue(1, 2).result(timeout=100) == 3

async def main():
    job = await add.aenqueue(3, 4)
    assert await job.aresult(timeout=100) == 7

    from felixresp.tasks.taskiq import FelixrespBroker
    broker = FelixrespBroker(os.environ["FELIXRESP_URL"])
    await broker.startup()
    await broker.task("noop")(lambda: None).kiq()
    await broker.shutdown()

asyncio.run(main())
"""
DJANGO = """
import os, django
from django.conf import settings

backend = "felixresp.tasks.django.backend.FelixrespBackend"
options = {"URL": os.environ["FELIXRESP_URL"]}
settings.configure(
    INSTALLED_APPS=["felixresp.tasks.django"],
    TASKS={"default": {"BACKEND": backend, "OPTIONS": options}},
)
django.setup()
from django.tasks import task
from django.core.management import call_command

@task
def send(): ...

send.enqueue()
call_command("felixresp_worker")
"""
# One process runs them all, which saves many starts.
COMMANDS = """
import shlex, sys
from felixresp.cli import main

for line in sys.stdin:
    try:
        status = main(shlex.split(line))
    except SystemExit as end:
        status = end.code
    print(f"{line.strip()} -> {status}", flush=True)
"""
REFUSAL = "needs Linux or macOS; on Windows, run"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with ServerProcess.start(tmp_path_factory.mktemp("data")) as started:
        yield started


@pytest.fixture
def client(server: ServerProcess) -> Iterator[redis.Redis]:
    with redis.Redis(HOST, server.port) as connected:
        yield connected


@pytest.fixture
def windows(
    tmp_path: Path, server: ServerProcess, monkeypatch: pytest.MonkeyPatch
) -> Simulated:
    monkeypatch.setenv("FELIXRESP_URL", server.url)
    return Simulated("win32", tmp_path)


@pytest.mark.slow
def test_jobs_are_enqueued_and_their_results_read(
    windows: Simulated, client: redis.Redis
) -> None:
    (windows.directory / "sums.py").write_text(TASKS)
    linux = Simulated("linux", windows.directory)
    linux.variables.clear()

    with linux.start("-m", "felixresp", "worker", "sums:app"):
        windows.run("-c", ENQUEUE)

    assert client.xlen("taskiq") == 1


@pytest.mark.slow
def test_django_enqueues_and_its_worker_refuses(
    windows: Simulated, client: redis.Redis
) -> None:
    said = windows.run("-c", DJANGO, status=1)

    assert f"the worker {REFUSAL}" in said
    assert client.xlen("default") == 1


@pytest.mark.slow
def test_the_tools_that_talk_to_a_server_work(
    windows: Simulated, server: ServerProcess, client: redis.Redis
) -> None:
    client.xgroup_create("mail", "workers", mkstream=True)
    entry = client.xadd("mail", {"to": "ann"}).decode()
    commands = [
        "--version",
        "--help",
        *(f"help {name}" for name in SUBCOMMANDS),
        "completion bash",
        "ping",
        "queues",
        "explain mail",
        f"jobs show mail workers {entry}",
        "pause mail --yes",
        "resume mail --yes",
        "dead list mail",
        f"copy {server.url} {server.url}/1 --match mail",
        *["backup backup"] * 2,  # The second replaces the first.
        "backup -",
    ]

    said = windows.run("-c", COMMANDS, stdin="\n".join(commands))

    assert [line for line in commands if f"{line} -> 0\n" not in said] == [], said
    assert said.count("wrote a backup") == 3
    BackupFile(windows.directory / "backup")  # Verifies it.
    assert windows.dashboard(server.url).count("mail") > 1


def test_what_cannot_run_says_why(windows: Simulated) -> None:
    commands = [
        "--port 0 --logfile log",
        "--demo",
        "web --demo",
        "worker sums:app",
        "test true",
        "restore backup data",
        "move data other",
        "shards list data",
    ]
    mistakes = ["queus", "queues --url unix:///socket"]

    said = windows.run("-c", COMMANDS, stdin="\n".join(commands + mistakes))

    assert said.count(REFUSAL) == len(commands), said
    assert "the nearest command is queues" in said
    assert "no Unix sockets; use a redis:// URL" in said
    assert "extensions: []" in windows.build("")
    assert not (windows.directory / "felixresp-data").exists()


@pytest.mark.slow
def test_pytest_runs_and_the_fixtures_need_a_server(windows: Simulated) -> None:
    (windows.directory / "test_plain.py").write_text(
        "def test_without(): pass\ndef test_with(felixresp_url): pass"
    )
    (windows.directory / "test_overridden.py").write_text(
        f"""{TASKS}
import pytest

@pytest.fixture(scope="session")
def felixresp_server():
    return os.environ["FELIXRESP_URL"]

def test_it(felixresp_worker):
    worker = felixresp_worker(app)
    job = add.enqueue(1, 2)
    worker.run_until_empty()
    assert job.result() == 3
"""
    )

    said = windows.run("-m", "pytest", "-q", status=1)

    assert REFUSAL in said
    assert "2 passed, 1 error" in said
