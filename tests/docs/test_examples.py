"""The programs in examples/ do what they say."""

from __future__ import annotations

import gzip
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.storage.postgresql.proxy import Proxy
from tests.support.repository import ROOT
from tests.support.server_process import ServerProcess, free_port
from tests.support.waiting import until
from tests.worker.running import dead_letters, left

EXAMPLES = ROOT / "examples"
LIMIT_S = 60.0
URL_OPTIONS = "/0?protocol=3&max_connections=1&retry=3&socket_timeout=0.5"
_ADDED = re.compile(rb"\d{13}-\d+\r\n")


@pytest.fixture
def server(tmp_path: Path) -> Iterator[ServerProcess]:
    with ServerProcess.start(tmp_path / "data") as running:
        yield running


@pytest.fixture
def client(server: ServerProcess) -> Iterator[redis.Redis]:
    options: dict[str, Any] = {"decode_responses": True, "protocol": 3}
    with redis.Redis.from_url(server.url, **options) as connected:
        connected.xgroup_create("jobs", "workers", mkstream=True)
        yield connected


def raw_worker(url, **constants):
    """worker_raw.py, with other values for some of its constants."""
    code = f"import worker_raw as raw; vars(raw).update({constants}); raw.main()"
    return program(url, "-c", code)


@contextmanager
def program(url: str, *args: str) -> Iterator[subprocess.Popen[str]]:
    environment = os.environ | {"REDIS_URL": url}
    command = [sys.executable, *args]
    with subprocess.Popen(
        command, cwd=EXAMPLES, env=environment, text=True, stderr=subprocess.PIPE
    ) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.slow
def test_the_worker_runs_what_the_producer_enqueues(server, client, tmp_path):
    file = tmp_path / "a.txt"
    file.write_text("hello")
    with program(server.url, "producer.py", str(tmp_path), str(file)) as producer:
        assert producer.wait(LIMIT_S) == 0

    with program(server.url, "worker.py") as process:
        until(lambda: left(client) == (0, 0))
        process.terminate()
        assert process.wait(LIMIT_S) == 0

    assert gzip.decompress(Path(f"{file}.gz").read_bytes()) == b"hello"
    assert [letter["attempts"] for letter in dead_letters(client)] == [1]


@pytest.mark.slow
def test_a_worker_renews_its_claim_and_finishes_its_job_when_it_is_stopped(
    server: ServerProcess, client: redis.Redis, tmp_path: Path
) -> None:
    slow = tmp_path / "slow"
    os.mkfifo(slow)  # Reading it takes until something was written.
    first = str(client.xadd("jobs", {"file": str(slow)}))
    client.xadd("jobs", {"file": "next"})

    def claimed_until() -> int:
        assert process.poll() is None
        entry: Any = client.execute_command("XEXPLAIN jobs workers", first)
        return int(entry["until"])

    with raw_worker(server.url + URL_OPTIONS, HEARTBEAT_S=0.01) as process:
        first = until(claimed_until)
        until(lambda: claimed_until() != first)
        process.send_signal(signal.SIGTERM)
        slow.write_text("hello")
        assert process.wait(LIMIT_S) == 0

    assert gzip.decompress(Path(f"{slow}.gz").read_bytes()) == b"hello"
    group: Any = client.xinfo_groups("jobs")
    assert (group[0]["pending"], group[0]["lag"]) == (0, 1)


def test_a_worker_gives_a_job_back_with_the_reason(
    server: ServerProcess, client: redis.Redis
) -> None:
    client.execute_command("XGROUP CONFIG SET jobs workers max-attempts 1")
    client.execute_command("CONFIG SET notify-keyspace-events KEA")
    heard = client.pubsub()
    heard.subscribe("__keyevent@0__:xdead")
    heard.get_message(timeout=LIMIT_S)
    client.xadd("jobs", {"file": b"/missing\xff"})

    with raw_worker(server.url):
        assert heard.get_message(timeout=LIMIT_S)

    letter: Any = client.execute_command("XDLQ LIST jobs workers")
    assert "No such file or directory: '/missing" in letter[0]["reason"]
    heard.close()


@pytest.mark.slow
def test_a_worker_waits_for_its_server_and_obeys_sigterm_meanwhile() -> None:
    with raw_worker(f"redis://127.0.0.1:{free_port()}") as process:
        assert "the server is unavailable" in process.stderr.readline()
        process.terminate()

        assert process.wait(LIMIT_S) == 0


@pytest.mark.slow
def test_a_job_is_stored_once_though_its_reply_was_lost(
    server: ServerProcess, client: redis.Redis
) -> None:
    def first_reply(data: bytes, from_server: bool) -> bool:
        return from_server and not proxy.broken and _ADDED.search(data) is not None

    with Proxy(server.port, first_reply) as proxy:
        printed = subprocess.run(
            [sys.executable, "producer.py", "a.txt"],
            cwd=EXAMPLES,
            env=os.environ
            | {"REDIS_URL": f"redis://127.0.0.1:{proxy.port}{URL_OPTIONS}"},
            stdout=subprocess.PIPE,
            check=True,
            text=True,
            timeout=LIMIT_S,
        ).stdout

    stored: Any = client.xrange("jobs")
    assert proxy.broken == 1
    assert stored == [(printed.split()[0], {"file": str(EXAMPLES / "a.txt")})]
