"""Real workers keep the tasks that they run, and start none that they have lost."""

from __future__ import annotations

import os
import signal
from pathlib import Path

import pytest

from felixresp.celery.entries import Claim
from felixresp.celery.heartbeat import Heartbeat
from tests.celery.running import ALONE, PREFETCHING, Shop
from tests.storage.postgresql.proxy import Proxy
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import WAIT_S, until

pytestmark = pytest.mark.slow
SHORT_TIMEOUT = {"heartbeat_timeout": 1}


def until_extended(shop):
    """The server's own renewals do not reset the idle time."""

    def idle_ms():
        rows = shop.client.xpending_range("celery", "workers", "-", "+", 1)
        return rows[0]["time_since_delivered"]

    seen = [idle_ms()]
    until(lambda: seen.append(idle_ms()) or 0 <= seen[-1] < seen[-2])


def test_heartbeats_go_on_while_a_task_holds_the_gil(shop):
    shop.send("hold_the_gil", "long", 3600)
    shop.worker(*ALONE, "--pool=gevent", options=SHORT_TIMEOUT)
    until(shop.starts)

    until_extended(shop)
    shop.client.client_kill_filter(_type="normal")
    until_extended(shop)


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_a_thawed_worker_does_not_start_what_another_has_taken(shop, pool):
    shop.send("hold", "running")
    for _ in range(3):
        shop.send("note", "prefetched")
    worker = shop.worker(*ALONE, PREFETCHING, f"--pool={pool}", options=SHORT_TIMEOUT)
    until(shop.starts)

    worker.process.send_signal(signal.SIGSTOP)
    until(lambda: len(shop.jobs("WAITING")) == 4)
    shop.client.xreadgroup("workers", "another", {"celery": ">"})
    worker.process.send_signal(signal.SIGCONT)
    shop.release("running")
    shop.send("note", "later")
    until(lambda: shop.starts("later"))

    assert shop.starts() == ["running", "later"]


def test_a_prefork_worker_whose_event_loop_hangs_loses_its_tasks(shop):
    shop.send("hold", "running")
    shop.worker(*ALONE, options={"heartbeat_timeout": 0.3})
    until(lambda: shop.starts() and shop.client.pubsub_numpat())
    until_extended(shop)

    shop.app.control.broadcast("hang")

    until(lambda: shop.jobs("WAITING"))


def test_a_running_task_that_is_redelivered_to_its_worker_runs_once(shop):
    shop.send("hold", "running")
    shop.worker(*ALONE, "--pool=threads", "-c2")
    until(shop.starts)

    (job,) = shop.jobs("RUNNING")
    shop.client.execute_command("XNACK celery workers FAIL IDS 1", job["id"])
    shop.send("note", "later")
    until(lambda: shop.starts("later"))
    shop.release("running")
    shop.until_idle()

    assert shop.starts() == ["running", "later"]


def test_a_draining_worker_acks_at_the_next_server_of_its_list(tmp_path):
    first, second = free_port(), free_port()
    urls = ";".join(f"felixresp://{HOST}:{port}" for port in (first, second))
    with Shop(tmp_path, second, broker_url=urls) as shop:
        server = shop.enter_context(ServerProcess.start(tmp_path / "data", port=first))
        shop.send("hold", "running")
        worker = shop.worker(*ALONE, "-ldebug", options=SHORT_TIMEOUT)
        until(shop.starts)
        worker.process.terminate()
        until(lambda: "Stopping Pool" in worker.log)

        server.kill()
        shop.enter_context(ServerProcess.start(tmp_path / "data", port=second))
        until_extended(shop)
        shop.release("running")

        assert worker.process.wait(WAIT_S) == 0
        assert (shop.starts(), shop.group()["backlog"]) == (["running"], 0)


def test_a_task_that_celery_cancels_at_a_reconnect_runs_again(shop):
    shop.send("hold", "running")
    cancels = {"worker_cancel_long_running_tasks_on_connection_loss": True}
    # Only a worker that polls notices that its connection has closed.
    worker = shop.worker(*ALONE, PREFETCHING, "-ldebug", **cancels)
    until(lambda: shop.starts() and "Task accepted" in worker.log)

    shop.client.client_kill_filter(_type="normal")

    until(lambda: shop.starts("running") == 2)


def test_without_xextend_claims_follow_the_connection(shop, server):
    shop.client.execute_command("ACL SETUSER old on >old ~* &* +@all -xextend")
    refused = []

    def count(data, _from_server):
        refused.extend([data] * data.count(b"NOPERM"))

    proxy = shop.enter_context(Proxy(server.port, count))
    url = f"felixresp://old:old@{HOST}:{proxy.port}"
    shop.send("hold", "running")
    shop.send("note", "prefetched")
    shop.worker(*ALONE, PREFETCHING, broker_url=url, options={"heartbeat_timeout": 0.2})

    until(lambda: len(refused) > 20)  # Five times the timeout.
    assert [job["attempts"] for job in shop.jobs("RUNNING")] == [1, 1]
    shop.release("running")
    shop.until_idle()
    assert shop.starts() == ["running", "prefetched"]


@pytest.mark.parametrize("trouble", ["killed", "missing", "failing"])
def test_heartbeats_outlast_their_process(shop, server, monkeypatch, caplog, trouble):
    shop.send("add", 1)
    poll = "XPOLL celery workers w VISIBILITY 1000"
    shop.client.execute_command("XGROUP CONFIG SET celery workers claims-follow timer")
    ((entry_id, _, _),) = shop.client.execute_command(poll)
    if trouble == "missing":
        monkeypatch.setattr("sys.executable", str(Path(shop.folder, "python")))
    elif trouble == "failing":
        monkeypatch.setattr("sys.executable", "false")
    heartbeat = Heartbeat()
    shop.callback(heartbeat.stop)

    heartbeat.configure([{"host": HOST, "port": server.port}], 1, 3600)
    heartbeat.hold(Claim("celery", entry_id, "w"))
    if trouble == "killed":
        os.kill(heartbeat._process.pid, signal.SIGKILL)

    until_extended(shop)
    assert ("threads send the heartbeats" in caplog.text) == (trouble != "killed")
