"""Real workers: how tasks end, what survives a kill, and Celery's other programs."""

from __future__ import annotations

import json
import signal
from contextlib import suppress
from urllib.request import urlopen

import pytest
import redis
from celery import chord
from kombu.exceptions import OperationalError

from felixresp.tools.queries.reports.task_stats import read_tasks
from tests.celery.running import ALONE, PREFETCHING, SHORT_GRACE, Shop
from tests.support.server_process import HOST, free_port
from tests.support.waiting import WAIT_S, until
from tests.tools.web.reader import Reader

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_a_task_is_held_until_its_worker_is_killed(shop, pool):
    flags = *ALONE, PREFETCHING, f"--pool={pool}"
    first = shop.worker(*flags, options={"visibility_timeout": 0.1})
    shop.send("hold_the_gil", "long", 1)
    shop.until_idle()
    shop.send("hold", "running")
    shop.send("note", "prefetched")
    until(lambda: shop.starts("running") and shop.group()["claimed"] == 2)
    assert [job["attempts"] for job in shop.jobs("RUNNING")] == [1, 1]

    first.kill()
    shop.worker(*flags)
    until(lambda: shop.starts("running") == 2)
    shop.release("running")
    shop.send("read", "missing")
    shop.send("note", "later", countdown=0.5)
    until(lambda: shop.starts("later"))
    shop.until_idle()

    assert " ".join(shop.starts()) == "long running running prefetched missing later"
    assert "in read\n" in shop.dead_letters()[0]["reason"]


def test_threads_do_not_idle_at_the_prefetch_limit_also_after_a_reconnect(shop):
    shop.worker(*ALONE, "--pool=threads")

    for _ in range(2):
        for number in range(100):
            shop.send("note", number)
        shop.until_idle()
        shop.client.client_kill_filter(_type="normal")

    assert len(shop.starts()) == 200


def test_gevent_neither_keeps_a_task_that_exits_nor_acks_one_that_it_kills(shop):
    shop.send("leave")
    grace = SHORT_GRACE | {"max-attempts": 2}
    worker = shop.worker(*ALONE, "--pool=gevent", grace=grace)
    (letter,) = until(shop.dead_letters)
    assert letter["reason"].startswith("WorkerLostError: SystemExit")
    shop.send("hold", "running")
    until(lambda: shop.starts("running"))

    worker.process.send_signal(signal.SIGQUIT)
    worker.process.wait(WAIT_S)

    until(lambda: not shop.group()["claimed"])
    assert (shop.group()["backlog"], shop.dead_letters()) == (1, [letter])
    assert "BlockingSwitchOutError" not in worker.log  # It can hang the shutdown.


def test_gevent_exits_if_sigquit_interrupts_an_ack_in_a_full_pool(shop):
    shop.send("quit_at_ack")
    shop.send("hold", "waits for the slot")

    worker = shop.worker(*ALONE, PREFETCHING, "--pool=gevent")
    worker.process.wait(WAIT_S)

    until(lambda: not shop.group()["claimed"])
    assert (shop.group()["backlog"], shop.dead_letters()) == (1, [])


def test_without_a_choice_of_acks_the_worker_exits_and_takes_no_task(shop, tmp_path):
    shop.send("note", "kept")

    worker = shop.worker(*ALONE, f"--logfile={tmp_path}/own.log", configure=False)

    assert worker.process.wait(WAIT_S) == 1
    assert "call felixresp.celery.configure(app)" in worker.log.splitlines()[-1]
    assert "call felixresp.celery.configure(app)" in (tmp_path / "own.log").read_text()
    assert shop.group()["lag"] == 1


@pytest.mark.parametrize("task", ["crash", "crash_registered_late"])
def test_with_late_acks_alone_a_killed_task_runs_until_it_is_dead(shop, task):
    shop.app.send_task(task, ["crash"])
    grace = SHORT_GRACE | {"max-attempts": 2}

    shop.worker(*ALONE, grace=grace, configure=False, task_acks_late=True)

    shop.until_idle()
    assert shop.starts("crash") == 2
    (letter,) = shop.dead_letters()
    assert "WorkerLostError" in letter["reason"].splitlines()[0]


@pytest.mark.parametrize(
    "choice",
    [
        {"task_acks_late": True, "task_reject_on_worker_lost": False},
        {"task_acks_late": False},
    ],
)
def test_a_killed_task_runs_once_if_the_application_has_chosen_so(shop, choice):
    shop.send("crash", "crash")

    worker = shop.worker(*ALONE, configure=False, **choice)

    until(lambda: "WorkerLostError" in worker.log)
    shop.until_idle()
    assert (shop.starts(), shop.dead_letters()) == (["crash"], [])


def test_with_early_acks_and_without_prefetch_the_worker_takes_one(shop):
    for name in "ab":
        shop.send("hold", name)

    settings = {"task_acks_late": False, "worker_disable_prefetch": True}
    shop.worker(*ALONE, configure=False, **settings)

    until(lambda: shop.starts("a") and shop.group()["claimed"] == 0)
    assert shop.group()["lag"] == 1


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_a_worker_starts_on_a_full_server_and_drains_it(shop, server, pool):
    shop.send("retry", "waiting")
    shop.callback(shop.client.config_set, "maxmemory", 0)
    shop.client.config_set("maxmemory", 1)
    for queue in ("celery", "new"):
        with pytest.raises(OperationalError, match="maxmemory"):
            shop.send("note", "refused", queue=queue)

    # The backend refuses the failure too.
    worker = shop.worker(f"--pool={pool}", result_backend=server.url)
    shop.until_idle()
    until(lambda: f"-p {server.port} CONFIG SET maxmemory 1mb`" in worker.log)
    shop.client.config_set("maxmemory", 0)
    shop.send("note", "later", queue="new")

    assert shop.app.control.ping(limit=1, timeout=WAIT_S)
    assert (shop.starts(), shop.group("new")["lag"]) == (["waiting"], 1)
    assert "maxmemory" in shop.dead_letters()[0]["reason"].splitlines()[0]


def test_a_task_that_kills_its_worker_is_the_only_dead_letter(shop, server):
    backend = {"result_backend": server.url}
    tasks = shop.variant(**backend).tasks
    killer = tasks["kill_worker"].s("killer", "beside")
    result = killer.on_error(tasks["note"].si("errback")).delay()
    shop.send("hold", "beside")
    shop.send("note", "prefetched")

    def start():
        grace = SHORT_GRACE | {"max-attempts": 2}
        return shop.worker(*ALONE, PREFETCHING, "-c2", grace=grace, **backend)

    for _ in range(2):
        assert start().process.wait(WAIT_S) == -signal.SIGKILL
        until(lambda: not shop.group()["claimed"])
    assert sorted(shop.starts()) == ["beside", "killer", "killer"]
    shop.release("beside")
    start()
    until(lambda: shop.starts("errback"))
    shop.until_idle()

    (letter,) = shop.dead_letters()
    assert (letter["attempts"], result.state) == (2, "FAILURE")
    assert letter["reason"].startswith("WorkerLostError: The worker died")
    assert shop.starts()[3:] == ["beside", "prefetched", "errback"]


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_a_worker_holds_no_other_task_in_its_pause(shop, pool):
    # Tasks with their earlier attempts. A full gevent pool would block the receipt.
    tasks = {"running": 0, "before": 1, "last": 4, "after": 0}
    if pool == "gevent":
        del tasks["before"]
    for name in tasks:
        shop.send("hold", name)
    ids = [id_ for id_, _ in shop.client.xrange("celery")]
    shop.client.xreadgroup("workers", "killed", {"celery": ">"})
    nacks = [
        ("XNACK celery workers SILENT IDS 1", id_, "RETRYCOUNT", attempts)
        for id_, attempts in zip(ids, tasks.values(), strict=True)
    ]
    shop.client.execute_command(*nacks[0])
    worker = shop.worker(*ALONE, PREFETCHING, f"--pool={pool}")
    until(lambda: shop.starts("running"))
    with shop.client.pipeline() as together:
        for nack in nacks[1:]:
            together.execute_command(*nack)
        together.execute()
    until(lambda: worker.log.count("] received") >= len(tasks))
    until(lambda: shop.group()["claimed"] == 2)
    shop.send("note", "new")
    shop.release("running")
    until(lambda: shop.starts("last") and shop.group()["claimed"] == 1)

    pending = shop.client.xpending_range("celery", "workers", "-", "+", 10)
    assert [entry["times_delivered"] for entry in pending] == [*tasks.values()][1:]
    assert worker.log.count("] received") == len(tasks)
    for name in tasks:
        shop.release(name)
    shop.until_idle()
    assert sorted(shop.starts()) == sorted([*tasks, "new"])


def test_a_worker_consumes_only_its_task_queues(shop):
    shop.app.send_task("of another application")
    shop.send("retry", "own", queue="own")

    shop.worker(*ALONE, task_queues=["own"])

    shop.until_idle("own")
    assert (shop.starts(), shop.group()["lag"]) == (["own"], 1)


def statistics_of(task, server):
    with redis.Redis(HOST, server.port, protocol=2) as client:
        rows = read_tasks(client.execute_command("XTASKS")).rows
    (row,) = (row for row in rows if row.task == task)
    return row


class TestOneWorker:
    @pytest.fixture(scope="class")
    @staticmethod
    def running(server, tmp_path_factory):
        folder, backend = tmp_path_factory.mktemp("shop"), f"{server.url}/1"
        with Shop(folder, server.port, result_backend=backend) as shop:
            shop.client.flushall()
            grace = SHORT_GRACE | {"max-attempts": 2}
            worker = shop.worker("-E", "-n", "one@here", grace=grace)
            until(lambda: "ready." in worker.log and shop.client.pubsub_numpat())
            yield shop

    @pytest.fixture
    def shop(self, running):
        yield running
        running.until_idle()
        running.client.execute_command("XDLQ DISCARD celery workers ALL")

    def test_a_failure_is_a_dead_letter_that_can_be_redriven(self, shop, server):
        result = shop.send("read", "file")
        (letter,) = until(shop.dead_letters)
        assert letter["reason"].startswith("FileNotFoundError: [Errno 2]")
        assert "Traceback (most recent call last)" in letter["reason"]
        assert (letter["attempts"], result.state) == (1, "FAILURE")
        with Reader(server.url) as reader:
            page = reader.get("/dead?key=celery&group=workers")
        assert page.calls == ['read("file")']

        shop.release("file")
        shop.client.execute_command("XDLQ REDRIVE celery workers ALL")

        until(lambda: shop.app.AsyncResult(result.id).result == "released")

    def test_a_task_that_kills_its_process_is_dead_after_its_attempts(self, shop):
        errback = shop.app.tasks["note"].si("errback")
        result = shop.send("crash", "crash", link_error=errback)

        (letter,) = until(shop.dead_letters)

        assert "WorkerLostError" in letter["reason"].splitlines()[0]
        assert (shop.starts("crash"), result.state) == (2, "FAILURE")
        until(lambda: shop.starts("errback") == 1)

    def test_a_time_limit_and_an_unknown_task_make_dead_letters_at_once(self, shop):
        shop.send("hold", "for-ever", time_limit=0.2)
        shop.app.send_task("unknown")

        until(lambda: len(shop.dead_letters()) == 2)

        late, unknown = shop.dead_letters()
        assert "TimeLimitExceeded" in late["reason"].splitlines()[0]
        assert "is the task registered?" in unknown["reason"]
        assert late["attempts"] == unknown["attempts"] == 1

    def test_a_task_may_requeue_itself_without_limit(self, shop):
        shop.send("requeue", "requeue").get(WAIT_S)

        assert (shop.starts("requeue"), shop.dead_letters()) == (7, [])

    def test_a_retry_waits_in_the_server_until_it_is_run_by_hand(self, shop, server):
        result = shop.send("retry", "retry")
        (job,) = until(lambda: shop.jobs("SCHEDULED"))
        shop.until_idle()
        inspect = shop.app.control.inspect(["one@here"], timeout=WAIT_S)
        assert inspect.scheduled() == {"one@here": []}
        row = statistics_of(b"retry", server)
        assert (row.done, row.failed, row.dead) == (0, 1, 0)
        assert row.reason == b"OSError: the partner is down"

        shop.client.execute_command("XJOB RUN celery workers", job["id"])

        result.get(WAIT_S)
        assert shop.starts("retry") == 2

    def test_a_retry_without_an_exception_is_no_failure(self, shop, server):
        shop.send("poll").get(WAIT_S)
        shop.until_idle()

        row = statistics_of(b"poll", server)
        assert (row.done, row.failed) == (3, 1)

    def test_chains_groups_and_chords(self, shop):
        add, sum_up = shop.app.tasks["add"], shop.app.tasks["sum_up"]

        result = (chord([add.s(n) for n in range(5)], sum_up.s()) | add.s(100))()

        assert result.get(WAIT_S) == 110

    def test_control_commands_leave_no_stream(self, shop):
        shop.send("hold", "active")
        until(lambda: shop.starts("active"))
        control, worker = shop.app.control, {"destination": ["one@here"]}
        control.revoke("revoked", reply=True, timeout=WAIT_S, **worker)
        revoked = shop.send("note", "revoked", task_id="revoked")

        (active,) = control.inspect(timeout=WAIT_S, **worker).active()["one@here"]
        shop.release("active")
        shop.until_idle()

        assert active["args"] == ["active"]
        assert (revoked.state, shop.starts("revoked")) == ("REVOKED", 0)
        assert shop.streams() == {"celery"}

    def test_flower_sees_the_tasks_that_beat_sends(self, shop):
        port = free_port()
        flags = f"--port={port}", f"--address={HOST}"
        schedule = {"often": {"task": "add", "args": [20, 22], "schedule": 0.2}}
        programs = (
            shop.start("flower", *flags),
            shop.start("beat", beat_schedule=schedule),
        )

        def seen(path):
            url = f"http://{HOST}:{port}/api/{path}"
            with suppress(OSError), urlopen(url, timeout=WAIT_S) as reply:
                return json.load(reply)
            return {}

        until(lambda: "42" in [task["result"] for task in seen("tasks").values()])
        until(lambda: "one@here" in seen("workers?refresh=1"))
        for program in programs:
            program.kill()


def test_a_state_that_comes_over_the_broker_can_be_read_again(server, tmp_path):
    with Shop(tmp_path, server.port, result_backend="rpc://") as shop:
        shop.client.flushall()
        shop.worker(*ALONE, task_track_started=True)
        result = shop.send("hold", "running")

        def state():
            shop.app.backend._cache.clear()
            return result.state

        until(lambda: state() == "STARTED")
        assert [state() for _ in range(6)] == ["STARTED"] * 6
        shop.release("running")
        result.get(WAIT_S)
        assert shop.client.ttl(shop.app.thread_oid) > 0
