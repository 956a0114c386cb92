"""The switch-over of docs/guides/from-redis.md, there and back, while producers and
workers are at work: the commands of the page are run as they stand there."""

from __future__ import annotations

import re
import shlex
import subprocess
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, chdir, contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
from redis import Redis
from redis.backoff import ConstantBackoff
from redis.exceptions import NoPermissionError
from redis.retry import Retry
from redis.sentinel import Sentinel

from tests.cli.copy.servers import REDIS, Raw, launch
from tests.docs.support.pages import Page
from tests.support import fork_server
from tests.support.needs import needs
from tests.support.replies import as_dict
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import WAIT_S, until
from tests.worker.running import fields

PAGE = Page("guides/from-redis.md")
FIRST, SWITCH, BACK = (
    "".join(PAGE.blocks("sh", heading))
    for heading in ("Copy while Redis runs", "Switch", "Move back")
)
OR_NOT_FINAL = " || test $? = 3"
WORKERS, PRODUCERS = 3, 2
DOWN_AFTER_MS = 500
ENOUGH = 50  # So many jobs are to be done before and after each switch.

pytestmark = needs("redis-server", "redis-cli", "flock")


class Workload:
    """Producers and workers, which know one address and keep at it."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._stop = threading.Event()
        self._done = threading.Condition()
        self.accepted: list[bytes] = []
        self.runs: Counter[bytes] = Counter()
        self.failures: list[Exception] = []
        with self.client() as client:
            client.xgroup_create("jobs", "workers", "0", mkstream=True)
        roles = [self._produce] * PRODUCERS + [self._work] * WORKERS
        self._threads = [
            threading.Thread(target=self._run, args=(role, number))
            for number, role in enumerate(roles)
        ]
        for thread in self._threads:
            thread.start()

    def client(self) -> Redis:
        retry = Retry(ConstantBackoff(0.05), 1200)
        return Redis(HOST, self._port, retry=retry, protocol=2)

    def _run(self, role: object, number: int) -> None:
        assert callable(role)
        try:
            with self.client() as client:
                role(client, number)
        except Exception as failure:
            self.failures.append(failure)
            with self._done:
                self._done.notify_all()

    def _produce(self, client: Redis, number: int) -> None:
        job = 0
        while not self._stop.wait(0.002):
            job += 1
            id_ = client.xadd("jobs", {"job": f"{number}-{job}"})
            self.accepted.append(id_)

    def _work(self, client: Redis, number: int) -> None:
        while True:
            new = {"jobs": ">"}
            read = client.xreadgroup("workers", f"w{number}", new, count=5, block=100)
            if not read and self._stop.is_set():
                return
            for id_, _ in read[0][1] if read else ():
                with self._done:
                    self.runs[id_] += 1
                    self._done.notify_all()
                assert client.xack("jobs", "workers", id_) == 1

    def wait_for_more(self) -> None:
        with self._done:
            enough = len(self.runs) + ENOUGH
            assert self._done.wait_for(
                lambda: self.failures or len(self.runs) >= enough, timeout=120
            )

    def close(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()


class Operator:
    """Types what the page says, with ports and directories of this test."""

    def __init__(self, directory: Path, old: int, new: int, stack: ExitStack) -> None:
        self.printed = ""  # By the last command.
        self._directory = directory
        self.ports = {"6379": str(old), "6380": str(new)}
        self._stack = stack
        self._started: dict[str, ServerProcess] = {}

    def run(self, block: str) -> None:
        data = self._directory / "felixresp"
        for line in block.splitlines():
            words, is_live, _ = line.partition(OR_NOT_FINAL)
            words = re.sub(r"2?63\d\d", lambda found: self.ports[found[0]], words)
            words = words.replace("@redis.example", f":secret@{HOST}")
            command = shlex.split(words.replace("/var/lib/felixresp", str(data)))
            if command[:2] == ["felixresp", "--port"]:
                data.mkdir(exist_ok=True)
                server = ServerProcess.start(data, *command[5:-1], port=int(command[2]))
                self._started[command[2]] = self._stack.enter_context(server)
                continue
            with chdir(self._directory):
                if command[0] == "felixresp":
                    done = fork_server.run(*command[1:])
                else:
                    done = subprocess.run(
                        command, capture_output=True, text=True, check=False
                    )
            accepted = (0, 3) if is_live else (0,)
            assert done.returncode in accepted, (line, done.stdout, done.stderr)
            self.printed = done.stdout
            if command[3:] == ["SHUTDOWN"] and command[2] in self._started:
                self._started[command[2]].process.wait()


@contextmanager
def under_load(port: int) -> Iterator[Workload]:
    workload = Workload(port)
    try:
        workload.wait_for_more()
        yield workload
        workload.wait_for_more()
    finally:
        workload.close()


def check(workload: Workload) -> None:
    """Every job that was accepted ran once, and none is left."""
    assert workload.failures == []
    assert workload.runs == Counter(workload.accepted)
    with workload.client() as client:
        (group,) = client.xinfo_groups("jobs")
        assert (group["pending"], group["lag"]) == (0, 0)
        assert client.xlen("jobs") == len(workload.accepted)


@pytest.mark.slow
def test_work_moves_to_felixresp(tmp_path: Path) -> None:
    with ExitStack() as stack:
        redis = stack.enter_context(ServerProcess.start_redis(tmp_path))
        operator = Operator(tmp_path, redis.port, free_port(), stack)
        with under_load(redis.port) as workload:
            operator.run(FIRST)
            workload.wait_for_more()
            operator.run(SWITCH)
        check(workload)


@pytest.mark.slow
def test_the_worker_of_the_page_keeps_a_long_job_through_the_move(tmp_path):
    def encode(_file):
        operator.run(FIRST + SWITCH)
        claims.extend(r.execute_command("XGROUP CLAIMS jobs workers", names["NAME"]))

    claims = []
    names = {"__name__": "worker", "videos": SimpleNamespace(encode=encode)}
    with ExitStack() as stack:
        redis = stack.enter_context(ServerProcess.start_redis(tmp_path))
        operator = Operator(tmp_path, redis.port, free_port(), stack)
        PAGE.run("What changes for your workers", names, redis.url)
        PAGE.run("Let the clients reconnect", names, redis.url)
        r = stack.enter_context(names["r"])
        r.xgroup_create("jobs", "workers", mkstream=True)
        r.xadd("jobs", {"file": "long"})
        waiting = r.xadd("jobs", {"file": "next"})

        names["handle"](*names["poll"]()[0])

        [claim] = map(fields, claims)
        assert claim["attempts"] == 1
        assert claim["until"] == 0  # It never expires.
        assert r.xpending("jobs", "workers")["pending"] == 0
        assert names["poll"]() == [(waiting, {"file": "next"})]


@pytest.mark.slow
def test_a_pattern_or_a_database_limits_the_copy(tmp_path):
    with ExitStack() as stack:
        old = stack.enter_context(ServerProcess.start_redis(tmp_path))
        new = stack.enter_context(ServerProcess.start(tmp_path / "new"))
        operator = Operator(tmp_path, old.port, new.port, stack)

        Raw(old)("MSET", "jobs", 1, "cache", 1)
        operator.run(*PAGE.blocks("sh", "Copy keys between servers"))
        with Redis(HOST, old.port, 1) as client:
            client.set("result", 1)
        operator.run(*PAGE.blocks("sh", "Move Celery or BullMQ"))

        for database, key in (0, b"jobs"), (1, b"result"):
            with Redis(HOST, new.port, database) as client:
                assert client.keys() == [key]


@pytest.mark.slow
def test_work_moves_back_to_redis(tmp_path: Path) -> None:
    with ExitStack() as stack:
        (tmp_path / "new").mkdir()
        felixresp = stack.enter_context(ServerProcess.start(tmp_path / "new"))
        redis = stack.enter_context(ServerProcess.start_redis(tmp_path))
        operator = Operator(tmp_path, felixresp.port, redis.port, stack)
        with under_load(felixresp.port) as workload:
            operator.run(BACK.splitlines()[1] + OR_NOT_FINAL)
            workload.wait_for_more()
            operator.run(BACK)
        check(workload)


def start_sentinel(directory: Path, primary: int) -> ServerProcess:
    settings = directory / "sentinel.conf"
    settings.write_text(f"sentinel monitor mymaster {HOST} {primary} 1\n")
    return launch(REDIS, directory, str(settings), "--sentinel")


@pytest.mark.slow
def test_sentinel_promotes_no_replica_during_the_switch(tmp_path):
    def primary():
        return as_dict(Raw(sentinel_server)("SENTINEL", "MASTER", "mymaster"))

    def configure(*settings):
        Raw(sentinel_server)("SENTINEL", "SET", "mymaster", *settings)

    hold, last_copy, replace, abandon = PAGE.blocks("sh", "Switch with Sentinel")
    (tmp_path / "replica").mkdir()
    with ExitStack() as stack:
        start = stack.enter_context
        old = start(launch(REDIS, tmp_path, "--repl-diskless-sync-delay", "0"))
        follow = "--replicaof", HOST, str(old.port)
        replica = start(launch(REDIS, tmp_path / "replica", *follow))
        until(lambda: b"state=online" in Raw(old)("INFO", "replication"))
        sentinel_server = start(start_sentinel(tmp_path, old.port))
        finder = Sentinel([(HOST, sentinel_server.port)], socket_timeout=WAIT_S)
        stack.callback(finder.sentinels[0].close)
        until(lambda: finder.discover_slaves("mymaster"))
        operator = Operator(tmp_path, old.port, free_port(), stack)
        operator.ports |= {
            "6381": str(replica.port),
            "26379": str(sentinel_server.port),
        }

        with under_load(old.port) as workload, ExitStack() as on_failure:
            on_failure.callback(Raw(old), "CLIENT", "UNPAUSE")  # Or the workers hang.
            operator.run(FIRST + hold + last_copy + abandon)
            workload.wait_for_more()
            assert primary()[b"down-after-milliseconds"] == b"30000"

            # A quorum that it cannot reach, so that a busy machine causes no failover.
            configure("quorum", 2, "down-after-milliseconds", DOWN_AFTER_MS)
            operator.run(hold)
            until(lambda: primary()[b"flags"] == b"master")
            configure("quorum", 1)
            operator.run(last_copy)
            assert "warning" not in operator.printed
            until(lambda: int(primary()[b"last-ping-sent"]) > 2 * DOWN_AFTER_MS)
            assert primary()[b"flags"] == b"master"
            assert Raw(replica)("ROLE")[0] == b"slave"
            on_failure.pop_all()
            operator.run(replace)

        check(workload)
        finder.sentinels[0].close()  # It is connected to the Sentinel that has gone.
        with Redis(*finder.discover_master("mymaster")) as client:
            assert "felixresp_version" in client.info()


@pytest.mark.slow
def test_work_moves_from_a_redis_that_forbids_the_pause(tmp_path):
    first, last = PAGE.blocks("sh", "Switch from a managed Redis")
    reference = Page("reference/operations/copy.md")
    [rules] = reference.blocks("text", "Passwords and permissions")
    with ExitStack() as stack:
        old = stack.enter_context(launch(REDIS, tmp_path))
        Raw(old)("ACL", "SETUSER", "mover", "on", ">secret", *rules.split())
        Raw(old)("ACL", "SETUSER", "default", "-@admin")
        with Redis(HOST, old.port, username="mover", password="secret") as mover:
            for command in "CLIENT PAUSE 1 WRITE", "CONFIG GET port", "SET a 1":
                with pytest.raises(NoPermissionError):
                    mover.execute_command(command)
        port = free_port()
        operator = Operator(tmp_path, old.port, port, stack)

        with under_load(old.port) as workload:
            operator.run(first)
        waiting = Raw(old)("XADD", "jobs", "*", "job", "last")
        operator.run(last)

        assert len(operator.printed.splitlines()) == 1  # No warning.
        with Redis(HOST, port, protocol=2) as client:
            assert client.xpending("jobs", "workers")["pending"] == 0
            [(_, left)] = client.xreadgroup("workers", "w", {"jobs": ">"})
        assert workload.failures == []
        runs = workload.runs + Counter(id_ for id_, _ in left)
        assert runs == Counter([*workload.accepted, waiting])
