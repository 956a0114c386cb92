"""The supervisor's polls, and the claims that they bring."""

from __future__ import annotations

import asyncio
import re

import pytest

from felixresp.tasks.worker.claims import Claims
from felixresp.tasks.worker.reconcile_loop import ReconcileLoop
from felixresp.worker.client import Client
from tests.storage.postgresql.proxy import Proxy
from tests.support.replies import as_dict
from tests.support.server_process import HOST
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker import sample


def test_keys_hold_in_a_stream_that_another_producer_has_recreated(app, client):
    async def main():
        pool = Client(app.url, is_stopping=lambda: False)
        reconcile_loop = ReconcileLoop(app, pool, "me", app.queue("mail"), print)
        claims = Claims(reconcile_loop, pool, "me", "mail", print, on_cancels=print)
        await claims.poll(10, block=False)
        client.flushall()  # While the worker is busy, and so does not poll.
        first, _ = (client.xadd("mail", {"task": "a", "key": "ann"}) for _ in "12")
        polls = [await claims.poll(10, block=False) for _ in range(3)]
        await pool.close()
        assert [job.entry_id for jobs in polls for job in jobs] == [first]

    asyncio.run(main())


@pytest.mark.slow
def test_a_running_job_that_is_redelivered_does_not_start_again(
    start, client, tmp_path
):
    worker = start("--queues=default")
    job = sample.wait_for.using(key="ann").enqueue("end")
    following = sample.wait_for.using(key="ann").enqueue("next")
    worker.pids("end.began")

    def claim():
        return client.xpending_range("default", "workers", "-", "+", 1)[0]

    for count in range(2, 5):  # As if its claim had expired.
        nack = "XNACK", "default", "workers", "FAIL", "IDS", 1, claim()["message_id"]
        client.execute_command(*nack, "DELAY", 0)
        until(lambda: claim()["times_delivered"] == count)  # noqa: B023
    assert not (tmp_path / "next.began").exists()
    (tmp_path / "end").touch()
    (tmp_path / "next").touch()

    assert job.result(WAIT_S) == following.result(WAIT_S) == 1
    assert len(worker.pids("end.began")) == 1


@pytest.mark.slow
def test_the_log_names_a_job_that_may_run_again(start, server, client, tmp_path):
    hasty = "from felixresp.tasks.worker import supervisor; supervisor._SETTLE_S = 0"
    with Proxy(server.port, lambda data, _: b"SUCCESSFUL" in data) as proxy:
        url = f"redis://{HOST}:{proxy.port}"
        worker = start("--queues=default", url=url, before=hasty)
        job = sample.wait_for.enqueue("end")
        worker.pids("end.began")

        client.xautoclaim("default", "workers", "another", 0)
        until(lambda: f"{job.id} attempt 1 too" in worker.log)
        (tmp_path / "end").touch()
        until(lambda: proxy.broken)
        worker.stop()

    assert f"{job.id} attempt 1 was not acknowledged" in worker.log


@pytest.mark.slow
def test_a_poll_whose_reply_is_lost_costs_no_attempt(start, server, tmp_path):
    (tmp_path / "end").touch()
    lost = []

    def first_delivery(data, from_server):
        is_lost = from_server and b"receipt" in data and not lost
        lost.extend([data] * is_lost)
        return is_lost

    with Proxy(server.port, first_delivery) as proxy:
        worker = start("--queues=default", url=f"redis://{HOST}:{proxy.port}")
        sample.app.url = server.url

        assert sample.wait_for.enqueue("end").result(WAIT_S) == 1
        assert lost
        assert worker.stop() == 0


@pytest.mark.slow
def test_a_slow_lease_renewal_closes_no_connection_that_has_polled(start, client):
    """The server would take the worker for dead, and redeliver its running jobs."""
    before = "import felixresp.tasks.deploy.batching as b; b._REPLY_S=b._SEPARATE_S=0"
    worker = start("--concurrency=1", before=before)
    sample.wait_for.enqueue("end")
    worker.pids("end.began")
    until(lambda: not client.info("clients")["blocked_clients"])

    def connects():
        return client.info("stats")["total_connections_received"]

    enough = connects() + 10
    until(lambda: connects() > enough)

    (row,) = client.execute_command("XGROUP WORKERS default workers")
    assert (row if isinstance(row, dict) else as_dict(row))["connected"]


@pytest.mark.slow
def test_a_worker_without_a_free_slot_sets_up_its_other_queues(start, server, client):
    sample.app.url = server.url
    sample.wait_for.using(queue="wide").enqueue("end")
    worker = start("--concurrency=1", "--queues=wide,default")
    worker.pids("end.began")

    until(lambda: client.exists("default"))
    until(lambda: client.execute_command("XCRON LIST default"))


@pytest.mark.slow
def test_one_request_renews_the_leases_of_all_queues(start, server):
    renewed = []

    def note_renewals(data, _from_server):
        renewed.append(set(re.findall(rb"\nSET\r\n\$\d+\r\n\{(\w+)\}:releases:", data)))
        return False

    with Proxy(server.port, note_renewals) as proxy:
        start(url=f"redis://{HOST}:{proxy.port}")

        until(lambda: {b"default", b"wide"} in renewed)
