"""A queue of several streams."""

from __future__ import annotations

import queue
import threading

import pytest

from felixresp.job_format import queue_of
from felixresp.slots import SLOT_COUNT, hash_slot
from felixresp.worker import Worker, consumer, partition_for, partition_keys
from tests.support.waiting import WAIT_S, until
from tests.worker.running import fields, running


def test_the_keys_of_partitions_never_change():
    tags = 3, 43, 2, 42, 1, 41, 0, 40

    assert partition_keys("jobs", 8) == [f"jobs:{{{tag}}}" for tag in tags]
    assert partition_keys("{shop}:jobs", 1) == ["{shop}:jobs"]
    assert partition_for("jobs", 8, "123456789") == "jobs:{0}"  # CRC-32 0xCBF43926.


@pytest.mark.parametrize("count", [2, 3, 64, 256])
def test_each_partition_has_its_own_range_of_slots(count):
    slots = [hash_slot(key.encode()) for key in partition_keys("jobs", count)]

    assert [slot * count // SLOT_COUNT for slot in slots] == list(range(count))


@pytest.mark.parametrize(("name", "count"), [("a", 0), ("a", 257), ("{a}", 2)])
def test_partitions_that_cannot_work_are_refused(name, count):
    with pytest.raises(ValueError, match=r"partitions is|brace"):
        partition_keys(name, count)


@pytest.mark.parametrize(
    ("name", "count"),
    [
        ("mail", 1),
        ("mail", 256),
        ("a}:b", 2),
        ("{shop}:mail:{3}", 1),
        ("mail:{x}", 1),
        ("mail:{٣}", 1),
    ],
)
def test_each_partition_leads_back_to_its_queue(name, count):
    queues = {queue_of(key.encode()) for key in partition_keys(name, count)}

    assert queues == {name.encode()}


def test_full_partitions_take_turns(server, client):
    keys, seen = partition_keys("mail", 4), []
    for key in keys * 20:
        client.xadd(key, {"n": 1})
    worker = Worker(server.url)
    worker.on("mail", partitions=4)(lambda job: seen.append(job.stream))

    with running(worker):
        until(lambda: len(seen) == 80)

    assert set(seen[:20]) == set(keys)
    assert [client.xpending(key, "workers")["pending"] for key in keys] == [0] * 4


def test_an_idle_worker_waits_at_every_partition_and_keeps_no_surplus(
    server, client, monkeypatch
):
    monkeypatch.setattr(consumer, "_POLL_MS", 30_000)
    monkeypatch.setattr(consumer, "POLL_GRACE_S", 0.1)
    keys, began, may_end = partition_keys("mail", 4), queue.Queue(), threading.Event()
    worker = Worker(f"{server.url}?socket_timeout={WAIT_S}")
    worker.on("mail", partitions=4)(lambda job: began.put(job) or may_end.wait(WAIT_S))

    with running(worker):
        until(lambda: client.info("clients")["blocked_clients"] == 4)
        client.xadd(keys[3], {"n": 1})
        assert began.get(timeout=WAIT_S).stream == keys[3]
        client.xadd(keys[1], {"n": 2})
        poll = "XPOLL", keys[1], "workers", "other", "BLOCK", 100
        until(lambda: client.execute_command(*poll))
        may_end.set()

    assert began.empty()


def test_a_probe_without_a_free_slot_uses_up_no_rate(server, client, monkeypatch):
    monkeypatch.setattr(consumer, "_POLL_MS", 30_000)
    monkeypatch.setattr(consumer, "POLL_GRACE_S", 0.1)
    (busy, failing), began = partition_keys("mail", 2), queue.Queue()
    may_end, config = threading.Event(), f"XGROUP CONFIG SET {failing} workers"
    client.xgroup_create(failing, "workers", mkstream=True)
    client.execute_command(config, "breaker", "1 3600000", "rate", "2 3600000")
    id_ = client.xadd(failing, {"n": 1})
    client.execute_command("XPOLL", failing, "workers", "other")
    client.execute_command("XNACK", failing, "workers", "FAIL", "IDS", 1, id_)
    worker = Worker(f"{server.url}?socket_timeout={WAIT_S}")
    worker.on("mail", partitions=2)(lambda job: began.put(job) or may_end.wait(WAIT_S))

    def explained():
        return fields(client.execute_command("XEXPLAIN", failing, "workers", id_))

    with running(worker):
        until(lambda: client.info("clients")["blocked_clients"] == 2)
        client.xadd(busy, {"n": 2})
        assert began.get(timeout=WAIT_S).stream == busy
        client.execute_command(config, "breaker", "1 1")
        until(lambda: len(explained()["history"]) == 2)
        may_end.set()

        assert began.get(timeout=WAIT_S).attempts == 2
