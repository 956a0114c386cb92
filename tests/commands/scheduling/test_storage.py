"""The schedule and cron through checkpoints, evictions, failed writes and crashes."""

from __future__ import annotations

import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from felixresp.engine.changes import CronDeleted, CronJob
from felixresp.engine.errors import NotResident
from felixresp.engine.ids import MAX_ID
from felixresp.engine.keys.footprint import usage_bytes
from felixresp.engine.payload.dump import write_value
from felixresp.engine.scheduling import cron
from felixresp.engine.scheduling.due_entries import append_due
from felixresp.engine.scheduling.schedule import schedule_entry
from felixresp.engine.streams.nodes import decode_fields, encode_entry
from felixresp.storage.checkpoint.image import WriteFailed
from felixresp.system.time_zones import find_zone
from tests.storage.harness import JournalHarness, small

pytestmark = pytest.mark.slow(everywhere=True)


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[JournalHarness]:
    harness = JournalHarness(tmp_path / "data", small(checkpoint_bytes=2**30))
    harness.open()
    harness.now_ms = 1000
    yield harness
    harness.store.close()


def add(harness: JournalHarness, delay_ms: int) -> int:
    stream = harness.stream()
    ticket = stream.next_id(harness.now_ms)
    schedule_entry(stream, ticket, harness.now_ms + delay_ms, [b"n", b"%d" % ticket])
    return ticket


def set_cron(harness: JournalHarness, name: bytes) -> None:
    entry, now_ms = encode_entry(b"0-0", [b"n", name]), harness.now_ms
    job = CronJob(name, b"* * * * * *", b"UTC", b"at", entry, now_ms + 1000, now_ms)
    cron.set_job(harness.stream(), job)


def come_due(harness: JournalHarness, budget: int = 1000) -> None:
    def load(missing: NotResident) -> None:
        harness.store.read(missing.value, missing.nodes)

    append_due(harness.keyspace, harness.now_ms, load, find_zone, budget)


def step(harness: JournalHarness, chance: random.Random, added: list[int]) -> None:
    stream = harness.stream()
    match chance.randrange(9):
        case 0 | 1 | 2:
            added += [
                add(harness, chance.randrange(1, chance.choice((9000, 40_000))))
                for _ in range(3)
            ]
        case 3:
            harness.delete(*added[-chance.randrange(1, 5) :])
        case 4:
            set_cron(harness, b"%d" % chance.randrange(3) * 600)
        case 5 if stream.cron and stream.cron.jobs:
            cron.record(CronDeleted(stream, min(stream.cron.jobs)))
        case 6 if chance.random() < 0.2:
            harness.copy(b"jobs", b"copy")
        case _:
            harness.now_ms += chance.randrange(700)
            come_due(harness, chance.choice((1, 30)))


@pytest.mark.parametrize("seed", range(3))
def test_a_start_finds_what_was_committed(
    harness: JournalHarness, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    chance, added = random.Random(seed), list[int]()

    def fail(*_: object) -> None:
        raise WriteFailed

    for _ in range(8):
        for _ in range(3):
            harness.commit()
            with monkeypatch.context() as patch:
                if chance.random() < 0.3:
                    patch.setattr(harness.store._database, "write", fail)
                harness.store.checkpoint(wait=False)
                for _ in range(chance.randrange(8)):  # While the snapshot is unread.
                    step(harness, chance, added)
                harness.store._checkpointer.finish()
            harness.keyspace.ledger.cache.shrink(0)
            for _ in range(chance.randrange(8)):
                step(harness, chance, added)
        harness.commit()
        before, due_queues = harness.describe(), harness.keyspace.ledger.due_queues

        harness.crash() if chance.random() < 0.7 else harness.stop()

        assert harness.describe() == before
        after = harness.keyspace.ledger.due_queues
        assert (after.scheduled, after.cron_count) == (
            due_queues.scheduled,
            due_queues.cron_count,
        )


def test_a_start_reads_no_payload_and_what_has_left_has_no_record(
    harness: JournalHarness,
) -> None:
    for delay_ms in (1, 9, 9) * 10:
        add(harness, delay_ms)
    harness.commit()
    harness.store.checkpoint(wait=True)
    harness.now_ms += 1
    come_due(harness)
    harness.commit()

    harness.crash()

    schedule = harness.stream().schedule
    assert schedule
    assert schedule.length == 20
    assert not any(page.node.resident for page in schedule.pages)
    harness.now_ms += 8
    come_due(harness)
    harness.trim(0)
    harness.commit()
    harness.stop()
    with harness.store._database.reader() as reader:
        assert [*reader.rows("schedule"), *reader.rows("payloads")] == []


def test_an_entry_may_take_the_id_of_a_cancelled_ticket(
    harness: JournalHarness,
) -> None:
    ticket = add(harness, 5)
    harness.commit()
    harness.stop()
    harness.delete(ticket)
    harness.stream().set_id(0, 0, 0)

    harness.append()
    harness.commit()
    harness.stop()

    assert harness.run(lambda: harness.stream().contains(ticket))


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_large_schedule_is_copied_in_slices_as_it_was(
    harness: JournalHarness, is_deleted: bool
) -> None:
    tickets = [add(harness, 9) for _ in range(2999)]
    harness.commit()
    harness.store.checkpoint(wait=False)
    stream = harness.stream()
    harness.keyspace.ledger.read_before(stream)
    reader = stream.schedule.reader
    harness.tick()
    assert 0 < len(reader.records) < 1000

    add(harness, 5)
    harness.delete(*tickets[-9:-3])  # One page goes, and two others change.
    if is_deleted:
        harness.keyspace.drop(stream)
    harness.store._checkpointer.finish()
    harness.commit()
    before = harness.describe()
    harness.crash()

    assert harness.describe() == before
    assert len(reader.records) == len(reader.nodes) == 1000
    assert is_deleted or stream.schedule.reader is None


@pytest.mark.parametrize("cancel", [False, True], ids=["due", "cancelled"])
@pytest.mark.parametrize("crash_first", [False, True])
def test_a_late_entry_does_not_keep_its_finished_neighbours(
    harness: JournalHarness, cancel: bool, crash_first: bool
) -> None:
    harness.keyspace.ledger.settings.stream_node_max_entries = 20
    stream, late, others = harness.stream(), {}, []
    for number in range(210):
        ticket, job = stream.next_id(harness.now_ms), [b"n", b"%1000d" % number]
        is_late = number % 20 == 5
        schedule_entry(stream, ticket, 10**9 if is_late else 2000, job)
        late.update({ticket: job}) if is_late else others.append(ticket)
    harness.commit()
    harness.store.checkpoint(wait=True)
    if crash_first:  # The nodes are evicted then.
        harness.crash()

    if cancel:
        harness.delete(*others)
    else:
        harness.now_ms = 2000
        come_due(harness, 10_000)
        harness.trim(0)
    harness.commit()

    room = 2 * 1000 * len(late)
    assert usage_bytes(harness.stream(), 0) < room + 500 * len(
        late
    )  # With its objects.
    assert len(write_value(harness.stream(), harness.now_ms)) < room
    harness.store.checkpoint(wait=True)
    harness.crash()
    with harness.store._database.reader() as reader:
        assert sum(len(data) for _, data in reader.rows("payloads")) < room
    stream = harness.stream()
    harness.store.read(stream, [page.node for page in stream.schedule.pages])
    waiting = stream.schedule.between(0, MAX_ID, 100)
    assert {each.ticket: decode_fields(each.entry) for each in waiting} == late
