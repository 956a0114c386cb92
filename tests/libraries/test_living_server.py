"""Clients find a living server the ways that high-availability.md shows."""

from __future__ import annotations

import re
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.support.needs import require
from tests.support.postgresql import store_flags
from tests.support.repository import DOCS
from tests.support.server_process import ServerProcess, free_port
from tests.support.waiting import until

TEXT = (DOCS / "operate/high-availability.md").read_text()
HOSTS = "127.0.0.1", "127.0.0.2"
PASSWORD = "SECRET"
READY = re.compile(r"(?:ready|standing by) on 127\.0\.0\.\d:(\d+)")
ENTRIES = 20


class Servers:
    """Two, each with its own address and the same ports. The first owns the data."""

    def __init__(self, stack: ExitStack, database: str, directory: Path) -> None:
        self.port, self.sentinel_port = free_port(), free_port()
        self._directory = directory
        self._stack = stack
        self.running = [
            self._run(host, *store_flags(database), f"--dir={directory}")
            for host in HOSTS
        ]

    def _run(self, host: str, *flags: str) -> ServerProcess:
        command = [sys.executable, "-m", "felixresp", f"--bind={host}"]
        command += [f"--announce-ip={host}", f"--port={self.port}", *flags]
        command += [
            f"--sentinel-port={self.sentinel_port}",
            f"--requirepass={PASSWORD}",
        ]
        return self._stack.enter_context(ServerProcess(command, READY))

    def code(self, language: str, word: str) -> str:
        """The block of the text that has the word, with these servers' addresses."""
        blocks = re.findall(
            rf"^```{language}\n(.*?)^```", TEXT, re.MULTILINE | re.DOTALL
        )
        (block,) = (block for block in blocks if word in block)
        block = re.sub(r"\b26379\b", str(self.sentinel_port), block)
        block = re.sub(r"\b6379\b", str(self.port), block)
        for number, host in enumerate(HOSTS, 1):
            block = block.replace(f"queue{number}.example", host)
        return block

    def kept(self, host: str) -> list[str]:
        """The IDs of all entries, as that server says."""
        patient = redis.Redis(host, self.port, password=PASSWORD, decode_responses=True)
        with patient as client:
            return [entry_id for entry_id, _ in client.xrange("s")]


@pytest.fixture
def servers(database: str, tmp_path: Path) -> Iterator[Servers]:
    with ExitStack() as stack:
        yield Servers(stack, database, tmp_path)


@pytest.fixture
def name(monkeypatch: pytest.MonkeyPatch) -> None:
    """``queue.example`` has the addresses of both, as a resolver would tell."""
    look_up = socket.getaddrinfo

    def find(host: Any, *args: Any, **options: Any) -> Any:
        hosts = HOSTS if host == "queue.example" else [host]
        return [found for each in hosts for found in look_up(each, *args, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", find)


@contextmanager
def proxy(servers: Servers, directory: Path) -> Iterator[int]:
    """HAProxy as the text sets it up; the port that it listens on."""
    require("haproxy")
    port = free_port()
    file = directory / "haproxy.cfg"
    text = servers.code("haproxy", "listen")
    file.write_text(text.replace(f"bind :{servers.port}", f"bind 127.0.0.1:{port}"))
    with ServerProcess(["haproxy", "-V", "-f", str(file)], re.compile("Using")):
        yield port


def python_client(code: str) -> Any:
    names: dict[str, Any] = {}
    exec(code, names)
    return names["client"]


def failures(*ways: str) -> Iterator[tuple[str, int, signal.Signals]]:
    """The owner is killed, and the one that stands by. A client that has a name only
    waits for an owner that stands still; the others find the next one."""
    for way in ways:
        yield way, 0, signal.SIGKILL
        yield way, 1, signal.SIGKILL
        if way != "queue.example":
            yield way, 0, signal.SIGSTOP


class Producer:
    """Adds entries all the time, so that the end of a server comes amid a request."""

    def __init__(self, add: Callable[[], str]) -> None:
        self._add = add
        self._added: list[str] = []
        self._progress = threading.Condition()
        self._going = True
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        while self._going:
            entry_id = self._add()
            with self._progress:
                self._added.append(entry_id)
                self._progress.notify()

    def wait_for_more(self) -> None:
        """Returns when some more were answered."""
        with self._progress:
            goal = len(self._added) + ENTRIES
            assert self._progress.wait_for(lambda: len(self._added) >= goal, 60)

    def stop(self) -> list[str]:
        self._going = False
        self._thread.join()
        return self._added


def signal_under_load(
    number: signal.Signals, add: Callable[[], str], servers: Servers, victim: int
) -> None:
    producer = Producer(add)
    producer.wait_for_more()
    servers.running[victim].process.send_signal(number)
    if victim == 0:
        until(lambda: servers.running[1].logged("ready on"))
    producer.wait_for_more()
    added = producer.stop()

    kept = servers.kept(HOSTS[1 - victim])
    assert [entry_id for entry_id in kept if entry_id in added] == added


@pytest.mark.parametrize(
    ("way", "victim", "number"),
    [
        pytest.param(*each, marks=pytest.mark.slow if at else ())
        for at, each in enumerate(failures("queue.example", "Sentinel", "proxy"))
    ],
)
@pytest.mark.usefixtures("name", "default_timeouts")
def test_redis_py(
    way: str, victim: int, number: signal.Signals, servers: Servers, tmp_path: Path
) -> None:
    with ExitStack() as stack:
        if way == "proxy":
            port = stack.enter_context(proxy(servers, tmp_path))
            code = servers.code("python", "queue.example")
            code = code.replace("queue.example", HOSTS[0])
            code = code.replace(str(servers.port), str(port))
        else:
            code = servers.code("python", way)
        client = stack.enter_context(python_client(code))

        def add() -> str:
            while True:
                try:
                    return str(client.xadd("s", {"n": 1}).decode())
                except redis.ConnectionError, redis.TimeoutError:
                    if way != "Sentinel":
                        raise

        signal_under_load(number, add, servers, victim)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("way", "victim", "number"), [*failures("queue.example", "sentinels")]
)
def test_ioredis(
    way: str, victim: int, number: signal.Signals, servers: Servers, scripts: Path
) -> None:
    code = servers.code("js", way)
    command = ["node", "through_a_kill.mjs", code, *HOSTS]
    with subprocess.Popen(
        command, cwd=scripts, stdout=subprocess.PIPE, text=True
    ) as it:
        assert it.stdout is not None
        lines = iter(it.stdout)
        try:
            signal_under_load(number, lambda: next(lines).strip(), servers, victim)
        finally:
            it.kill()
