"""A backlog that has filled the server's memory or its disk."""

import pytest

from felixresp.config import Settings
from felixresp.tasks import producer
from tests.server.running import RunningServer
from tests.support.memory_store import MemoryStore
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker import sample

pytestmark = pytest.mark.slow


def test_a_worker_that_starts_above_maxmemory_stores_results(start, client, server):
    sample.app.url = server.url
    jobs = [sample.add.enqueue(number, 1) for number in range(5)]
    client.config_set("maxmemory", 1)
    try:
        start()
        assert [job.result(WAIT_S) for job in jobs] == [1, 2, 3, 4, 5]
        until(lambda: client.xlen("default") == 0)
    finally:
        client.config_set("maxmemory", 0)


def test_a_job_whose_result_is_refused_is_not_acknowledged(start):
    store = MemoryStore(Settings())
    with RunningServer(store) as running:
        url = sample.app.url = f"redis://127.0.0.1:{running.port}"
        jobs = [sample.pid.enqueue() for _ in range(50)]
        store.writable, store.trouble = lambda: False, lambda: "full"
        running.until(lambda server: server.check_disk_space() or server.space.full)
        client = running.connect()
        client.call("SET", "{default}:result:large", "x" * (2**20 - 6000), "EX", 600)

        worker = start("--concurrency=1", "--queues=default", url=url)
        until(lambda: "refused a command for default: MISCONF" in worker.log)
        until(lambda: "finished jobs hold up default" in worker.log)
        entries = client.call("XRANGE", "default", "-", "+")
        for job in jobs:
            job.refresh()
            assert job.is_finished or job.id in repr(entries)

        store.writable = lambda: True
        running.until(lambda server: server.check_disk_space() or not server.space.full)
        assert all(job.result(WAIT_S) for job in jobs)
        assert worker.log.count("attempt 1 done") == len(jobs)
        assert worker.stop() == 0


def test_refused_results_hold_up_no_other_queue(start, client, server):
    sample.app.url = server.url
    client.execute_command("ACL SETUSER limited on nopass +@all ~default ~wide*")
    for _ in range(10):
        sample.pid.enqueue()
    worker = start("--concurrency=1", url=server.url.replace("//", "//limited:x@"))
    until(lambda: worker.log.count("attempt 1 done") == 2)

    sample.app.url = server.url
    sample.touch.enqueue("other")

    assert worker.pids("other")
    assert client.xpending("default", "workers")["pending"] == 2


def test_a_stopped_queue_is_explained_and_drains_once_results_expire(
    start, client, server
):
    sample.app.url = server.url
    *_, awaited = [sample.add.enqueue(number, 1) for number in range(20)]
    client.config_set("maxmemory", 1)
    try:
        client.set("{q}:result:1", '{"status":"FAILED"' + " " * 2**21 + "}", ex=600)
        worker = start()
        until(lambda: "CONFIG SET maxmemory-expire-results yes`" in worker.log)
        assert client.xlen("default") == 20

        awaited.refresh()
        client.config_set("maxmemory-expire-results", "yes")

        assert awaited.result(WAIT_S) == 20
        until(lambda: client.xlen("default") == 0)
    finally:
        client.config_set("maxmemory", 0, "maxmemory-expire-results", "no")


def test_a_unique_job_that_ends_at_once_is_not_added_again(
    start, client, server, monkeypatch
):
    def adopt_late(*args):
        monkeypatch.undo()
        until(lambda: client.xlen("default") == 0)
        client.config_set("maxmemory", 1)
        client.delete("nothing")  # A write has results expire.
        client.config_set("maxmemory", 0)
        return producer.adopt_original_ids(*args)

    sample.app.url = server.url
    start()
    monkeypatch.setattr(producer, "adopt_original_ids", adopt_late)
    client.config_set("maxmemory-expire-results", "yes")
    try:
        sample.add.using(unique="once").enqueue(1, 2)
    finally:
        client.config_set("maxmemory-expire-results", "no")

    assert client.xinfo_stream("default")["entries-added"] == 1


def test_without_protection_a_running_worker_still_takes_jobs(start, client, server):
    sample.app.url = server.url
    worker = start()
    sample.add.enqueue(1, 2).result(WAIT_S)
    client.execute_command("XGROUP PAUSE default workers")
    job = sample.add.enqueue(3, 4)
    client.config_set("maxmemory", 1, "maxmemory-protect-jobs", "no")
    try:
        until(lambda: "Memory is full" in worker.log)
        client.execute_command("XGROUP RESUME default workers")
        until(lambda: "finished jobs hold up default" in worker.log)
    finally:
        client.config_set("maxmemory", 0, "maxmemory-protect-jobs", "yes")

    assert job.result(WAIT_S) == 7
