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
from tests.storage.harness import JournalHouse, small


@pytest.fixture
def house(tmp_path: Path) -> Iterator[JournalHouse]:
    house = JournalHouse(tmp_path / "data", small(checkpoint_bytes=2**30))
    house.open()
    house.now_ms = 1000
    yield house
    house.store.close()


def add(house: JournalHouse, delay_ms: int) -> int:
    stream = house.stream()
    ticket = stream.next_id(house.now_ms)
    schedule_entry(stream, ticket, house.now_ms + delay_ms, [b"n", b"%d" % ticket])
    return ticket


def set_cron(house: JournalHouse, name: bytes) -> None:
    entry, now_ms = encode_entry(b"0-0", [b"n", name]), house.now_ms
    job = CronJob(name, b"* * * * * *", b"UTC", b"at", entry, now_ms + 1000, now_ms)
    cron.set_job(house.stream(), job)


def come_due(house: JournalHouse, budget: int = 1000) -> None:
    def load(missing: NotResident) -> None:
        house.store.read(missing.value, missing.nodes)

    append_due(house.keyspace, house.now_ms, load, find_zone, budget)


def step(house: JournalHouse, chance: random.Random, added: list[int]) -> None:
    stream = house.stream()
    match chance.randrange(9):
        case 0 | 1 | 2:
            added += [
                add(house, chance.randrange(1, chance.choice((9000, 40_000))))
                for _ in range(3)
            ]
        case 3:
            house.delete(*added[-chance.randrange(1, 5) :])
        case 4:
            set_cron(house, b"%d" % chance.randrange(3) * 600)
        case 5 if stream.cron and stream.cron.jobs:
            cron.record(CronDeleted(stream, min(stream.cron.jobs)))
        case 6 if chance.random() < 0.2:
            house.copy(b"jobs", b"copy")
        case _:
            house.now_ms += chance.randrange(700)
            come_due(house, chance.choice((1, 30)))


@pytest.mark.parametrize("seed", range(3))
def test_a_start_finds_what_was_committed(
    house: JournalHouse, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    chance, added = random.Random(seed), list[int]()

    def fail(*_: object) -> None:
        raise WriteFailed

    for _ in range(8):
        for _ in range(3):
            house.commit()
            with monkeypatch.context() as patch:
                if chance.random() < 0.3:
                    patch.setattr(house.store._database, "write", fail)
                house.store.checkpoint(wait=False)
                for _ in range(chance.randrange(8)):  # While the snapshot is unread.
                    step(house, chance, added)
                house.store._checkpointer.finish()
            house.keyspace.ledger.cache.shrink(0)
            for _ in range(chance.randrange(8)):
                step(house, chance, added)
        house.commit()
        before, due_queues = house.describe(), house.keyspace.ledger.due_queues

        house.crash() if chance.random() < 0.7 else house.stop()

        assert house.describe() == before
        after = house.keyspace.ledger.due_queues
        assert (after.scheduled, after.cron_count) == (
            due_queues.scheduled,
            due_queues.cron_count,
        )


def test_a_start_reads_no_payload_and_what_has_left_has_no_record(
    house: JournalHouse,
) -> None:
    for delay_ms in (1, 9, 9) * 10:
        add(house, delay_ms)
    house.commit()
    house.store.checkpoint(wait=True)
    house.now_ms += 1
    come_due(house)
    house.commit()

    house.crash()

    schedule = house.stream().schedule
    assert schedule
    assert schedule.length == 20
    assert not any(page.node.resident for page in schedule.pages)
    house.now_ms += 8
    come_due(house)
    house.trim(0)
    house.commit()
    house.stop()
    with house.store._database.reader() as reader:
        assert [*reader.rows("schedule"), *reader.rows("payloads")] == []


def test_an_entry_may_take_the_id_of_a_cancelled_ticket(house: JournalHouse) -> None:
    ticket = add(house, 5)
    house.commit()
    house.stop()
    house.delete(ticket)
    house.stream().set_id(0, 0, 0)

    house.append()
    house.commit()
    house.stop()

    assert house.run(lambda: house.stream().contains(ticket))


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_large_schedule_is_copied_in_slices_as_it_was(
    house: JournalHouse, is_deleted: bool
) -> None:
    tickets = [add(house, 9) for _ in range(2999)]
    house.commit()
    house.store.checkpoint(wait=False)
    stream = house.stream()
    house.keyspace.ledger.read_before(stream)
    reader = stream.schedule.reader
    house.tick()
    assert 0 < len(reader.records) < 1000

    add(house, 5)
    house.delete(*tickets[-9:-3])  # One page goes, and two others change.
    if is_deleted:
        house.keyspace.drop(stream)
    house.store._checkpointer.finish()
    house.commit()
    before = house.describe()
    house.crash()

    assert house.describe() == before
    assert len(reader.records) == len(reader.nodes) == 1000
    assert is_deleted or stream.schedule.reader is None


@pytest.mark.parametrize("cancel", [False, True], ids=["due", "cancelled"])
@pytest.mark.parametrize("crash_first", [False, True])
def test_a_late_entry_does_not_keep_its_finished_neighbours(
    house: JournalHouse, cancel: bool, crash_first: bool
) -> None:
    house.keyspace.ledger.settings.stream_node_max_entries = 20
    stream, late, others = house.stream(), {}, []
    for number in range(210):
        ticket, job = stream.next_id(house.now_ms), [b"n", b"%1000d" % number]
        is_late = number % 20 == 5
        schedule_entry(stream, ticket, 10**9 if is_late else 2000, job)
        late.update({ticket: job}) if is_late else others.append(ticket)
    house.commit()
    house.store.checkpoint(wait=True)
    if crash_first:  # The nodes are evicted then.
        house.crash()

    if cancel:
        house.delete(*others)
    else:
        house.now_ms = 2000
        come_due(house, 10_000)
        house.trim(0)
    house.commit()

    room = 2 * 1000 * len(late)
    assert usage_bytes(house.stream(), 0) < room + 500 * len(late)  # With its objects.
    assert len(write_value(house.stream(), house.now_ms)) < room
    house.store.checkpoint(wait=True)
    house.crash()
    with house.store._database.reader() as reader:
        assert sum(len(data) for _, data in reader.rows("payloads")) < room
    stream = house.stream()
    house.store.read(stream, [page.node for page in stream.schedule.pages])
    waiting = stream.schedule.between(0, MAX_ID, 100)
    assert {each.ticket: decode_fields(each.entry) for each in waiting} == late
