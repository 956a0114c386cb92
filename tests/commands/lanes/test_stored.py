"""Passed-over entries through restarts, checkpoints, eviction, COPY and RESTORE."""

from __future__ import annotations

from zlib import crc32

import pytest

from felixresp.engine.groups.stored.eviction import evict_idle_groups
from tests.storage.harness import JournalHarness, small
from tests.support.waiting import Deadline

from .jobs import Jobs, numbers


@pytest.fixture
def jobs(tmp_path):
    harness = JournalHarness(tmp_path, small(checkpoint_bytes=2**20))
    harness.open()
    yield Jobs("key-field k priority-field p", harness)
    harness.close()


def test_a_poll_over_three_priorities_is_pending_after_a_crash(jobs) -> None:
    jobs.add(":1", ":2", ":0", ":3")
    assert jobs.poll(3) == [4, 2, 1]
    jobs.restart(crash=True)

    assert [row[0] for row in jobs.show("XPENDING s g - + 9")] == ["1-0", "2-0", "4-0"]
    assert jobs.poll() == [4, 2, 1, 3]


def test_a_rebuild_hands_out_nothing_before_it_knows_the_keys_in_flight(jobs) -> None:
    jobs.add(*"bcaad")
    assert jobs.poll(3) == [1, 2, 3]
    jobs.keyspace.ledger.lookahead_slice = 1
    jobs.restart(crash=False)

    assert [jobs.poll() for _ in range(6)] == [[], [], [], [], [5], []]


def test_after_a_crash_a_waiting_entry_may_be_acknowledged(jobs) -> None:
    jobs.add(*"aaa")
    jobs.wait()
    jobs.restart(crash=True)

    assert (jobs.ack(1), jobs.ack(1)) == (1, 0)
    assert jobs.poll() == [2]
    jobs.restart(crash=True)


def test_entries_taken_during_a_checkpoint_are_not_in_it(jobs) -> None:
    jobs.add(*map(str, range(100)))
    jobs.poll(90)
    jobs.harness.store.checkpoint(wait=False)
    jobs.keyspace.ledger.read_before(jobs.group.stream)
    assert jobs.group.dirty.reading is not None
    assert jobs.poll(2) == [91, 92]
    jobs.ack(91)
    jobs.nack(92)
    deadline = Deadline()
    while jobs.harness.store.saving:
        deadline.check()
        jobs.harness.tick()
    jobs.restart(crash=True)

    assert (jobs.info()["pending"], jobs.explain(91)["state"]) == (91, "finished")
    assert [consumer.pending for consumer in jobs.group.consumers.values()] == [90]


def test_an_evicted_group_keeps_its_masks_and_frees_its_lanes(jobs) -> None:
    jobs.add(*"aabaa")
    jobs.ack(*jobs.poll())
    jobs.keyspace.detach(jobs.client.id, jobs.now_ms)
    jobs.harness.checkpoint()
    for later_ms in (0, 10**7):
        evict_idle_groups(jobs.group.stream, jobs.now_ms + later_ms)
    assert not jobs.group.resident
    assert jobs.keyspace.ledger.lookahead_bytes == 0
    jobs.script("XDEL s 4")

    assert jobs.poll(options="NOACK") == [2, 5]
    jobs.restart(crash=False)


def test_a_copy_has_the_waiting_entries(jobs) -> None:
    jobs.run([b"XGROUP", b"CONFIG", b"SET", b"s", b"g", b"priority-field", b"\xff"])
    jobs.add(*"aabaa")
    jobs.ack(*jobs.poll())
    jobs.script("COPY s t")
    jobs.restart(crash=True)
    jobs.restart(crash=False)

    assert numbers(jobs.show("XREADGROUP GROUP g w NOACK STREAMS t >")) == [2, 4, 5]
    assert jobs.show("XGROUP CONFIG GET t g priority-field")[1] == "\xff"


@pytest.mark.parametrize(
    ("bits", "is_valid"),
    [(0b010, True), (0b011, False), (0b110, False), (0b1010, False), (0, False)],
    ids=["as dumped", "pending", "above the head", "beyond the node", "empty"],
)
def test_restore_checks_the_masks(bits, is_valid) -> None:
    jobs = Jobs("key-field k")
    jobs.add(*"aa")
    jobs.poll()
    jobs.add("a")
    body = jobs.run("DUMP s")[:-5] + bytes([bits])
    payload = body + crc32(body).to_bytes(4, "little")

    assert (jobs.show([b"RESTORE", b"t", b"0", payload]) == "OK") == is_valid
