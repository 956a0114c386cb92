"""Which jobs the broker for taskiq prefetches, and how they return."""

import asyncio
import subprocess
import sys
import threading
from contextlib import asynccontextmanager, suppress

import pytest
import redis
from taskiq.receiver import Receiver

from felixresp.tasks.prefetch import count
from felixresp.tasks.taskiq import FelixrespBroker, claims
from felixresp.worker import acks
from felixresp.worker import client as connections
from tests.support.server_process import ServerProcess
from tests.support.waiting import WAIT_S, Deadline, until
from tests.worker.running import fields

SLOW = 40  # The number of the job that waits. Prefetching has begun by then.
JOBS = 120
_PROGRAM = """
import time
from felixresp.tasks.taskiq import FelixrespBroker

broker = FelixrespBroker({url!r})

@broker.task(task_name="job")
async def job(number):
    with open("starts", "a") as file:
        print(number, file=file)
    if number % 100 == 50:
        time.sleep(0.15)  # The jobs behind this one return to the queue.
"""


class Shop:
    """A backlog of short jobs, of which one waits for ``may_end``."""

    def __init__(self, server, client, *, blocks_loop=False, **settings):
        self.client, self.starts, self.may_end = client, [], threading.Event()
        self.broker = FelixrespBroker(server.url, **settings)

        @self.broker.task(task_name="job")
        async def job(number):
            self.starts.append(number)
            if number == SLOW and blocks_loop:
                self.may_end.wait(WAIT_S)
            elif number == SLOW:
                await asyncio.to_thread(self.may_end.wait, WAIT_S)

        self.job = job
        asyncio.run(fill(job, JOBS))

    def run_until_slow_job(self, check):
        """Run the backlog with one slot, and call ``check`` during the slow job."""

        def meanwhile():
            try:
                until(lambda: SLOW in self.starts)
                until(lambda: unfinished(self.client) == JOBS - SLOW)
                return check()
            finally:
                self.may_end.set()

        async def main():
            async with working(self.broker):
                result = await asyncio.to_thread(meanwhile)
                await asyncio.to_thread(until, lambda: not unfinished(self.client))
            return result

        return asyncio.run(main())

    def pending(self):
        return self.client.xpending_range("taskiq", "taskiq", "-", "+", 1000)

    def held(self):
        return sum(row["consumer"].startswith("taskiq-") for row in self.pending())

    def attempts_returned(self):
        rows = [one for one in self.pending() if not one["consumer"]]
        return {row["times_delivered"] for row in rows}


def unfinished(client):
    return fields(client.execute_command("XGROUP DESCRIBE taskiq taskiq"))["backlog"]


async def fill(job, jobs):
    for number in range(jobs):
        await job.kiq(number)
    await job.broker.shutdown()


@asynccontextmanager
async def working(broker, **options):
    finish = asyncio.Event()
    receiver = Receiver(broker, max_async_tasks=1, **options)
    listening = asyncio.create_task(receiver.listen(finish))
    try:
        yield
    finally:
        finish.set()
        await asyncio.wait_for(listening, WAIT_S)
        await broker.shutdown()


@pytest.fixture(autouse=True)
def _all_jobs_are_short(monkeypatch):
    monkeypatch.setattr(count, "SHORT_S", 1000)


@pytest.fixture
def no_job_is_late(monkeypatch):
    monkeypatch.setattr(claims, "WAIT_MAX_S", 1000)


@pytest.mark.usefixtures("no_job_is_late")
@pytest.mark.parametrize(
    ("settings", "is_prefetched"),
    [
        ({}, True),
        ({"max_attempts": 0}, True),
        ({"max_attempts": 3}, True),
        ({"max_attempts": 2}, False),
        ({"key_field": "data"}, False),
        ({"rate": "100000 1000"}, False),
        ({"max_in_flight": 500}, False),
        ({"breaker": "5 1000"}, False),
    ],
)
def test_which_groups_are_prefetched(server, client, settings, is_prefetched):
    shop = Shop(server, client, **settings)

    assert (shop.run_until_slow_job(shop.held) > 1) == is_prefetched
    assert shop.starts == list(range(JOBS))


@pytest.mark.usefixtures("no_job_is_late")
@pytest.mark.parametrize("setting", [("rate", "100000 1000"), ("max-attempts", 1)])
def test_a_limit_that_is_set_at_run_time_ends_the_prefetch(server, client, setting):
    shop = Shop(server, client)

    class Starts(list):
        def append(self, number):
            super().append(number)
            if number == 10:
                client.execute_command("XGROUP CONFIG SET taskiq taskiq", *setting)

    shop.starts = Starts()

    assert shop.run_until_slow_job(shop.held) == 1
    assert shop.starts == list(range(JOBS))


@pytest.mark.usefixtures("no_job_is_late")
@pytest.mark.parametrize("kind", ["lost", "last attempt"])
def test_a_job_that_must_not_wait_is_not_prefetched(server, client, kind):
    shop = Shop(server, client, max_attempts=5, disconnect_grace_ms=0)
    entries = client.execute_command("XPOLL taskiq taskiq gone COUNT", JOBS)
    ids = [id_ for id_, *_ in entries]
    nack = "XNACK taskiq taskiq SILENT IDS"
    client.execute_command(nack, JOBS - 1, *ids[: SLOW + 1], *ids[SLOW + 2 :])

    def state(id_):
        return fields(client.execute_command("XEXPLAIN taskiq taskiq", id_))["state"]

    if kind == "lost":
        client.connection_pool.disconnect()
        until(lambda: state(ids[SLOW + 1]) == "owed")
    else:
        client.execute_command(nack, 1, ids[SLOW + 1], "RETRYCOUNT", 4)

    assert shop.run_until_slow_job(shop.held) == 1
    assert sorted(shop.starts) == list(range(JOBS))


@pytest.mark.parametrize("blocks_loop", [False, True])
def test_jobs_behind_a_slow_one_return(server, client, monkeypatch, blocks_loop):
    monkeypatch.setattr(claims, "WAIT_MAX_S", 0.5)
    shop = Shop(server, client, blocks_loop=blocks_loop)

    def check():
        until(lambda: shop.held() == 1)
        returned = shop.pending()[1]["message_id"]
        report = fields(client.execute_command("XEXPLAIN taskiq taskiq", returned))
        return shop.attempts_returned(), report["history"]

    assert shop.run_until_slow_job(check) == ({0}, [])
    assert shop.starts == list(range(JOBS))


@pytest.mark.usefixtures("no_job_is_late")
def test_a_stop_returns_the_waiting_jobs_and_sends_the_acks(server, client):
    shop = Shop(server, client)
    receiver = Receiver(shop.broker, max_async_tasks=1, max_tasks_to_execute=SLOW)

    async def main():
        await receiver.listen(asyncio.Event())
        state = shop.held(), shop.attempts_returned(), unfinished(client)
        await shop.broker.shutdown()
        return state

    assert asyncio.run(asyncio.wait_for(main(), WAIT_S)) == (0, {0}, JOBS - SLOW)
    assert "felixresp-claims" not in until_threads_end()


def until_threads_end():
    for thread in threading.enumerate():
        if thread.name == "felixresp-claims":
            thread.join(WAIT_S)
    return [thread.name for thread in threading.enumerate()]


@pytest.mark.usefixtures("no_job_is_late")
def test_a_lost_reply_costs_no_job_an_attempt(server, client, monkeypatch):
    round_trip, losses = connections._round_trip, []

    async def unreliable(link, commands):
        replies = await round_trip(link, commands)
        if len(losses) < 4 and {"XACK", "XPOLL"} <= {one[0] for one in commands}:
            losses.append(commands)
            raise TimeoutError
        return replies

    shop = Shop(server, client, max_attempts=3)
    monkeypatch.setattr(connections, "_round_trip", unreliable)

    assert shop.run_until_slow_job(lambda: len(losses)) == 4
    assert shop.starts == list(range(JOBS))


def test_an_ack_before_the_task_has_reached_the_server(server, client):
    broker, lengths = FelixrespBroker(server.url), []

    @broker.task(task_name="job", ack_type="when_received")
    async def job(_number):
        lengths.append(unfinished(client))

    async def main():
        await fill(job, 30)
        deadline = Deadline()
        async with working(broker):
            while len(lengths) < 30:
                deadline.check()
                await asyncio.sleep(0.01)

    asyncio.run(main())

    assert lengths == list(reversed(range(30)))


def test_a_busy_event_loop_still_gets_jobs(server, client, monkeypatch):
    """Each job is late before the loop can take it."""
    monkeypatch.setattr(claims, "WAIT_MAX_S", 0)
    shop = Shop(server, client)

    shop.run_until_slow_job(lambda: None)

    assert shop.starts == list(range(JOBS))


@pytest.mark.slow
def test_a_stop_waits_for_the_server_with_the_acks(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(acks, "SETTLE_GRACE_S", 0)
    monkeypatch.setattr(connections, "_RETRY_S", 0.02)

    async def main(old):
        broker = FelixrespBroker(old.url)
        await fill(broker.task(task_name="job")(lambda _: None), 1)
        jobs = broker.listen()
        job = await anext(jobs)

        old.terminate()
        await asyncio.create_task(Receiver(broker).callback(job))
        stopping = asyncio.create_task(jobs.aclose())
        await asyncio.to_thread(until, lambda: "unavailable" in caplog.text)
        with await asyncio.to_thread(ServerProcess.start, tmp_path, port=old.port):
            await stopping
            with redis.Redis.from_url(old.url, decode_responses=True) as client:
                assert unfinished(client) == 0
            await broker.shutdown()

    with ServerProcess.start(tmp_path) as old:
        asyncio.run(asyncio.wait_for(main(old), WAIT_S))


def test_a_refused_poll_ends_the_worker_and_its_thread(server, client):
    client.execute_command("ACL SETUSER narrow on >secret ~* +@all -xpoll")
    broker = FelixrespBroker(server.url.replace("//", "//narrow:secret@"))

    with pytest.raises(connections.ResponseError, match="xpoll"):
        asyncio.run(asyncio.wait_for(anext(broker.listen()), WAIT_S))

    assert "felixresp-claims" not in until_threads_end()


@pytest.mark.slow
def test_a_worker_with_one_slot_keeps_the_order(server, client, tmp_path):
    broker = FelixrespBroker(server.url)
    asyncio.run(fill(broker.task(task_name="job")(lambda _: None), 400))
    (tmp_path / "shop.py").write_text(_PROGRAM.format(url=server.url))
    flags = "--workers", "1", "--max-async-tasks", "1", "--log-level", "ERROR"

    command = [sys.executable, "-m", "taskiq", "worker", "shop:broker", *flags]
    # Linux shares the CPU among sessions, and all running tests share one session.
    with subprocess.Popen(command, cwd=tmp_path, start_new_session=True) as worker:
        try:
            until(lambda: not unfinished(client))
        finally:
            worker.terminate()
            with suppress(subprocess.TimeoutExpired):
                worker.wait(WAIT_S)
            worker.kill()

    assert worker.returncode == 0
    assert (tmp_path / "starts").read_text().split() == list(map(str, range(400)))
