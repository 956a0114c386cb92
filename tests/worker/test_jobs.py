"""felixresp.worker keeps what docs/guides/streams-in-python.md promises of it."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from typing import Any

import pytest
import redis

from felixresp.worker import Job, Worker
from tests.support.extras import advice_for
from tests.support.repository import DOCS
from tests.support.server_process import ServerProcess
from tests.support.waiting import WAIT_S, Deadline, until
from tests.worker.running import dead_letters, fields, left, program

PAGE = (DOCS / "guides/streams-in-python.md").read_text()
BLOCKS = re.findall(r"(?ms)^```python\n(.*?)^```", PAGE)
PROGRAM = next(block for block in BLOCKS if "worker.run()" in block)
# It says when it began, and goes on when it is told.
SLOW = """
import sys
from felixresp import worker as module
module.CLAIM_MS = 1000
worker = module.Worker(sys.argv[1])

@worker.on("jobs")
def work(job):
    print(job.id, flush=True)
    input()

worker.run()
"""


@pytest.mark.parametrize("is_async", [False, True])
def test_a_job_that_raises_is_tried_again(
    is_async: bool, server: ServerProcess, client: redis.Redis
) -> None:
    worker = Worker(server.url)
    seen = []

    def work(job: Job) -> None:
        seen.append((job.id, dict(job), job.attempts, job.last_reason))
        if job.attempts < 3:
            msg = f"busy {job.attempts} " + "é" * 2000
            raise OSError(msg)
        worker.stop()

    async def work_async(job: Job) -> None:
        work(job)

    worker.on("jobs")(work_async if is_async else work)
    added = client.xadd("jobs", {"file": b"\xff"})

    worker.run()

    assert [attempt[:3] for attempt in seen] == [
        (added, {"file": "\udcff"}, number) for number in (1, 2, 3)
    ]
    assert [attempt[3][:15] for attempt in seen] == [
        "",
        "OSError: busy 1",
        "OSError: busy 2",
    ]
    assert left(client) == (0, 0)


def test_a_chosen_exception_makes_a_dead_letter(
    server: ServerProcess, client: redis.Redis
) -> None:
    worker = Worker(server.url)

    @worker.on("jobs", give_up_on=(KeyError, ValueError))
    def work(_: Job) -> None:
        worker.stop()
        msg = "not a picture"
        raise ValueError(msg)

    client.xadd("jobs", {"n": 1})

    worker.run()

    (letter,) = dead_letters(client)
    assert "raise ValueError(msg)" in letter["traceback"]
    assert (letter["cause"], letter["reason"]) == (
        "consumer",
        "ValueError: not a picture",
    )


@pytest.mark.parametrize("is_async", [False, True])
def test_so_many_run_at_once(
    is_async: bool, server: ServerProcess, client: redis.Redis
) -> None:
    worker = Worker(server.url)
    all_there, all_here = threading.Barrier(3), asyncio.Barrier(3)

    def work(_: Job) -> None:
        all_there.wait(WAIT_S)
        worker.stop()

    async def work_async(_: Job) -> None:
        async with asyncio.timeout(WAIT_S):
            await all_here.wait()
        worker.stop()

    worker.on("jobs", at_once=3)(work_async if is_async else work)
    for number in range(3):
        client.xadd("jobs", {"n": number})

    worker.run()

    assert left(client) == (0, 0)


def test_more_run_at_once_than_redis_py_has_connections_by_itself(
    server: ServerProcess, client: redis.Redis
) -> None:
    worker, count = Worker(server.url), 150
    all_run = asyncio.Barrier(count)

    @worker.on("jobs", at_once=count)
    async def work(_: Job) -> None:
        await all_run.wait()
        worker.stop()

    for number in range(count):
        client.xadd("jobs", {"n": number})

    asyncio.run(asyncio.wait_for(worker.run_async(), WAIT_S))

    assert left(client) == (0, 0)


@pytest.mark.slow(everywhere=True)
def test_a_worker_that_is_stopped_finishes_its_job(
    server: ServerProcess, client: redis.Redis
) -> None:
    first = client.xadd("jobs", {"n": 1})
    client.xadd("jobs", {"n": 2})

    # The job ends only once the signal has been handled, and keeps its claim meanwhile.
    wait = "while not worker._stopping: time.sleep(0.01)"
    text = "import time" + SLOW.replace("input()", wait).replace("1000", "60000")

    with program(text, server.url) as process:
        assert process.stdout is not None
        assert process.stdout.readline().strip() == first
        process.send_signal(signal.SIGTERM)
        process.communicate(timeout=WAIT_S)

    assert process.returncode == 0
    assert left(client) == (0, 1)


@pytest.mark.slow
def test_a_second_signal_ends_the_process(
    server: ServerProcess, client: redis.Redis
) -> None:
    client.xadd("jobs", {"n": 1})

    with program(SLOW, server.url) as process:
        assert process.stdout is not None
        process.stdout.readline()
        deadline = Deadline()
        while process.poll() is None:
            deadline.check()
            process.send_signal(signal.SIGINT)
            with suppress(subprocess.TimeoutExpired):
                process.wait(0.1)

    assert process.returncode == -signal.SIGINT
    assert client.xpending("jobs", "workers")["pending"] == 1


def test_a_job_that_comes_after_the_stop_is_given_back(
    server: ServerProcess, client: redis.Redis
) -> None:
    worker = Worker(server.url)
    seen: list[Job] = []
    worker.on("jobs")(seen.append)
    thread = threading.Thread(target=worker.run, daemon=True)
    thread.start()
    until(lambda: client.info("clients")["blocked_clients"])

    worker.stop()
    id_ = client.xadd("jobs", {"n": 1})
    thread.join()

    assert seen == []
    assert fields(client.execute_command("XEXPLAIN jobs workers", id_))["history"] == []
    reply: Any = client.execute_command("XPOLL jobs workers other")
    assert fields(reply[0][2])["attempts"] == 1


@pytest.mark.slow
def test_another_worker_gets_the_job_of_a_killed_one(
    server: ServerProcess, client: redis.Redis
) -> None:
    added = client.xadd("jobs", {"n": 1})
    with program(SLOW, server.url) as killed:
        assert killed.stdout is not None
        assert killed.stdout.readline().strip() == added

    with program(SLOW, server.url) as other:
        assert other.stdout is not None
        assert other.stdout.readline().strip() == added


@pytest.mark.slow
def test_the_program_of_the_page(server: ServerProcess, client: redis.Redis) -> None:
    assert "redis://localhost:6379" in PROGRAM
    client.xadd("mail", {"to": "nobody"})
    client.xadd("mail", {"to": "ann@example.com"})

    with program(PROGRAM.replace("redis://localhost:6379", server.url)) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "sent to ann@example.com\n"
        process.terminate()
        assert process.wait(WAIT_S) == 0

    assert client.execute_command("XDLQ LEN mail senders") == 1


def test_what_cannot_work_is_refused() -> None:
    worker = Worker()
    with pytest.raises(RuntimeError, match=r"put @worker\.on"):
        worker.run()
    with pytest.raises(ValueError, match="pass 1 or more"):
        worker.on("jobs", at_once=0)
    with pytest.raises(TypeError, match="pass an exception class"):
        worker.on("jobs", give_up_on=[ValueError])
    worker.on("jobs")(print)
    with pytest.raises(ValueError, match="has a function"):
        worker.on("jobs")

    async def main() -> None:
        worker.run()

    with pytest.raises(RuntimeError, match="run_async"):
        asyncio.run(main())


def test_a_missing_library_is_named() -> None:
    code = "import sys; sys.modules['redis'] = None; import felixresp.worker"

    done = subprocess.run(
        [sys.executable, "-c", code],
        capture_output=True,
        text=True,
        check=False,
        env=os.environ,
    )

    assert advice_for("tools") in done.stderr.splitlines()[-1]
