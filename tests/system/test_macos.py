"""The server, the worker, the tools and the fixtures in a simulation of macOS."""

from __future__ import annotations

import os
import re
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from tests.docs.support.sessions import Stage, sessions
from tests.support.repository import DOCS
from tests.support.server_process import HOST, ServerProcess
from tests.system.simulated import DEADLINE_S, Simulated, fetch
from tests.tasks.worker.conftest import Command

pytestmark = pytest.mark.slow(everywhere=True)

TASKS = """
import os, time
from felixresp.tasks import App

app = App(os.environ["FELIXRESP_URL"])
held = []

@app.task
def grow(mib: int) -> int:
    held.append(b"x" * (mib << 20))
    return os.getpid()

@app.task(timeout=0.1, max_attempts=1)
def hang() -> None:
    time.sleep(1000)
"""
ENQUEUE = """
import pytest
from felixresp.tasks import JobFailed
from jobs import grow, hang

small, large, fresh = (grow.enqueue(n).result(timeout=100) for n in (0, 200, 0))
assert small == large != fresh
with pytest.raises(JobFailed, match="TaskTimeout"):
    hang.enqueue().result(timeout=100)
assert grow.enqueue(0).result(timeout=100) == fresh
"""


@pytest.fixture
def mac(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Simulated]:
    """Every process that the test starts is simulated, and none uses a plain fsync."""
    simulated = Simulated("darwin", tmp_path)
    monkeypatch.setattr(ServerProcess, "forks", False)
    for name, value in simulated.variables.items():
        monkeypatch.setenv(name, value)
    yield simulated
    assert simulated.noted("fsync") == []


@pytest.mark.long
@pytest.mark.parametrize(("part", "children"), [(0, 1), (1, 2)])
def test_the_tutorial_prints_what_it_says(
    mac: Simulated, part: int, children: int
) -> None:
    session = sessions((DOCS / "tutorial.md").read_text())[part]

    with Stage(mac.directory, session.files) as stage:
        for step in session.steps:
            assert stage.run(step) == step.shown, step.command

    pythons = "felixresp", "python", "pytest"
    programs = [s for s in session.steps if s.command.startswith(pythons)]
    # crash.py, the task worker and the fixture start a process each.
    assert len(mac.noted("started")) >= len(programs) + children


@pytest.mark.slow
def test_the_worker_recycles_isolates_and_serves_http(
    mac: Simulated, monkeypatch: pytest.MonkeyPatch
) -> None:
    (mac.directory / "jobs.py").write_text(TASKS)
    with ServerProcess.start(mac.directory / "data") as server:
        monkeypatch.setenv("FELIXRESP_URL", server.url)
        words = ["jobs:app", "--max-memory", "200mb", "--http", "0"]
        worker = Command(mac.directory, server.url, words)
        try:
            mac.run("-c", ENQUEUE)
            (address,) = re.findall(r"serving HTTP on (\S+)", worker.log)
            assert fetch(f"http://{address}/health") == "ok\n"
            assert 'task="jobs.grow"' in fetch(f"http://{address}/metrics")
            assert worker.stop() == 0
        finally:
            worker.process.kill()
            worker.process.wait()

    assert str(worker.process.pid) in mac.noted("started")


@pytest.mark.slow
def test_a_command_runs_beside_a_test_server(mac: Simulated) -> None:
    script = 'trap "echo $REDIS_URL; exit 0" TERM; kill $PPID; sleep 600 & wait'

    assert mac.felixresp("test", "sh", "-c", script).startswith("redis://127.0.0.1:")


def test_a_write_is_flushed_before_its_reply_and_survives(mac: Simulated) -> None:
    data = mac.directory / "data"
    with ServerProcess.start(data) as server, redis.Redis(HOST, server.port) as client:
        before = len(mac.noted("F_FULLFSYNC"))
        client.set("key", "value")
        assert any("journal" in file for file in mac.noted("F_FULLFSYNC")[before:])
        assert {str(data), str(mac.directory)} <= set(mac.noted("F_FULLFSYNC"))

    with ServerProcess.start(data) as server, redis.Redis(HOST, server.port) as client:
        assert client.eval("return redis.call('GET', 'key')", 0) == b"value"
        info = client.info("everything")
        assert 2**20 < info["used_memory_rss"] <= info["used_memory_peak"] < 2**30
        assert info["used_cpu_user_main_thread"] > 0
        with pytest.raises(redis.ResponseError, match="try with 10176"):
            client.config_set("maxclients", 50_000)
        assert server.terminate() == 0
    assert not [line for line in server.lines if "compiled core" in line]


@pytest.mark.slow
def test_the_tools_and_the_dashboard_work(mac: Simulated) -> None:
    settings = mac.directory / "felixresp.conf"
    settings.write_text("maxclients 100\n")
    os.link(settings, mac.directory / "link.conf")  # So it is overwritten in place.
    with (
        ServerProcess.start(mac.directory / "data", file=settings) as server,
        redis.Redis(HOST, server.port) as client,
    ):
        client.xgroup_create("mail", "workers", mkstream=True)
        client.xadd("mail", {"to": "ann"})
        client.config_set("maxclients", 2000)
        client.config_rewrite()
        assert "mail" in mac.felixresp("queues", "--url", server.url)
        assert mac.dashboard(server.url).count("mail") > 1
        (mac.directory / "backup").touch()
        mac.felixresp("backup", server.url, "backup")
    mac.felixresp("restore", "backup", "restored")
    mac.felixresp("move", "restored", "moved")

    assert "maxclients 2000" in (mac.directory / "link.conf").read_text()
    flushed = {Path(file).name for file in mac.noted("F_FULLFSYNC")}
    assert {"felixresp.conf", "backup.unfinished", "restored", "moved"} <= flushed
    with (
        ServerProcess.start(mac.directory / "moved") as server,
        redis.Redis(HOST, server.port) as client,
    ):
        assert client.xlen("mail") == 1


@pytest.mark.slow
def test_what_needs_linux_says_so(mac: Simulated) -> None:
    shards = mac.felixresp("--shards", "2", "--port", "0", status=1)
    grow = mac.felixresp("shards", "grow", ".", "2", status=1)

    assert "shards need Linux" in shards
    assert "shards need Linux" in grow
    assert "extensions: []" in mac.build("")
    assert "the compiled core needs Linux" in mac.build("compiled", status=1)


@pytest.mark.slow
def test_memory_clock_and_anonymous_files(mac: Simulated) -> None:
    mac.run(
        "-c",
        """
import mmap, os
from felixresp.clock import boot_seconds
from felixresp.system import memory
from felixresp.system.memory_file import file_in_memory

before, _ = memory.resident_bytes()
held = b"x" * 2**26
during, _ = memory.resident_bytes()
del held
after, _ = memory.resident_bytes()
assert before + 2**25 < during < before + 2**27 and after < during - 2**25
assert during < memory.usable_bytes()
assert 0 < boot_seconds() <= boot_seconds()
file = file_in_memory()
os.write(file, b"secret")
assert mmap.mmap(file, 0)[:] == b"secret" and os.fstat(file).st_nlink == 0
""",
    )


@pytest.mark.slow
def test_a_process_ends_with_its_parent(mac: Simulated) -> None:
    parent = """
import os, signal
from felixresp.system.parent import end_with_parent

pid = os.getpid()
if not os.fork():
    end_with_parent(pid)
    print(os.getpid(), flush=True)
signal.pause()
"""
    with mac.start("-c", parent) as process:
        assert process.stdout
        child = int(process.stdout.readline())
        process.kill()
        try:
            process.communicate(timeout=DEADLINE_S)  # The child has the pipe too.
        except Exception:
            os.kill(child, signal.SIGKILL)
            raise

    orphan = (
        "from felixresp.system.parent import *; end_with_parent(-1); print('alive')"
    )
    assert mac.run("-c", orphan, status=1) == ""
