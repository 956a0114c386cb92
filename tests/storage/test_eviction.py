"""Groups that nobody uses leave memory, and come back as they were."""

from __future__ import annotations

import pytest

from felixresp.engine.errors import NotResident
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.poll import has_nothing
from felixresp.engine.groups.stored import eviction
from tests.storage.harness import JournalHarness
from tests.support.state import describe_group, without_numbers

MINUTE_MS = 60_000
IDLE_MS = 10 * MINUTE_MS


def look(harness: JournalHarness, passed_ms: int) -> None:
    harness.now_ms += passed_ms
    harness.store.evict_groups(harness.keyspace.streams(), harness.now_ms)


def look_twice(harness: JournalHarness) -> None:
    """Idle since the first look, and for long at the second."""
    harness.checkpoint()
    look(harness, MINUTE_MS)
    look(harness, IDLE_MS)


def busy_past(harness: JournalHarness) -> Group:
    """A group with owed, dead and redriven entries, and one finished ahead."""
    harness.append(8)
    ids = harness.poll(6)
    harness.nack(ids[0], mode=b"FATAL")
    harness.nack(ids[1], mode=b"FATAL")
    harness.redrive(ids[1])
    harness.ack(ids[4])
    harness.lapse()
    harness.commit()
    return harness.group()


def test_an_idle_group_is_dropped_from_memory_and_rebuilt(
    harness: JournalHarness,
) -> None:
    group = busy_past(harness)
    before = describe_group(group)
    owed = list(group.owed_from())

    look_twice(harness)
    assert not group.resident
    assert not group.pending
    with pytest.raises(NotResident) as missing:
        group.stream.group(group.name)
    harness.store.read_groups(missing.value.groups)

    assert harness.group() is group
    assert describe_group(group) == before
    assert harness.poll(2, b"bob") == owed[:2]


@pytest.mark.parametrize("mode", [b"FATAL", b"SILENT"])
def test_a_group_stays_that_would_take_long_to_read(
    harness: JournalHarness, monkeypatch: pytest.MonkeyPatch, mode: bytes
) -> None:
    harness.append(5)
    harness.nack(*harness.poll(5), mode=mode)
    group = harness.group()

    for most, stays in ((5, True), (6, False)):  # Its consumer counts too.
        monkeypatch.setattr(eviction, "_RECORDS_MAX", most)
        look_twice(harness)
        assert group.resident == stays


def test_an_entry_whose_delay_was_over_is_owed_when_its_group_comes_back(
    harness: JournalHarness,
) -> None:
    harness.append()
    ids = harness.poll()
    harness.nack(*ids, delay_ms=MINUTE_MS)
    harness.checkpoint()
    group = harness.group()
    assert group.delayed
    harness.now_ms += MINUTE_MS
    harness.lapse()
    before = describe_group(group)

    look_twice(harness)
    assert not group.resident
    harness.run(lambda: harness.stream().group(group.name))

    assert describe_group(group) == before
    assert not has_nothing(group, harness.now_ms)
    assert harness.poll(1, b"bob") == ids


def test_a_group_that_left_memory_goes_on_counting(harness: JournalHarness) -> None:
    group = busy_past(harness)
    look_twice(harness)

    harness.delete(harness.stream().last_id)
    harness.append(2)
    harness.commit()
    harness.crash()
    lag = harness.run(lambda: harness.group().lag)

    harness.stop()
    assert (
        harness.run(lambda: harness.group().lag) == lag == 3 + len(harness.group().owed)
    )
    assert group is not harness.group()


def test_a_group_with_a_claim_is_kept(harness: JournalHarness) -> None:
    harness.append(2)
    harness.configure({"visibility-timeout-ms": str(2 * IDLE_MS)})
    harness.poll(1)

    look_twice(harness)

    assert harness.group().resident


def test_a_group_with_a_delay_is_kept(harness: JournalHarness) -> None:
    harness.append(2)
    harness.nack(*harness.poll(1), delay_ms=3 * IDLE_MS)

    look_twice(harness)

    assert harness.group().resident


def test_a_group_somebody_may_wait_for_is_kept_until_the_client_is_gone(
    harness: JournalHarness,
) -> None:
    harness.append(1)
    harness.ack(*harness.poll(1, client_id=7))
    group = harness.group()

    look_twice(harness)
    assert group.resident
    harness.disconnect(7)
    look(harness, IDLE_MS)

    assert not group.resident


def test_a_group_that_changed_since_the_checkpoint_is_kept(
    harness: JournalHarness,
) -> None:
    group = busy_past(harness)
    harness.checkpoint()
    harness.ack(next(group.owed_from()))
    harness.commit()

    look(harness, MINUTE_MS)
    look(harness, IDLE_MS)

    assert group.resident


def test_consumers_of_a_group_that_left_memory_expire(harness: JournalHarness) -> None:
    harness.append(1)
    harness.ack(*harness.poll(1))
    group = harness.group()
    look_twice(harness)

    harness.now_ms += harness.settings.group_consumer_expiry_ms
    harness.run(lambda: harness.keyspace.run_due_timers(harness.now_ms))

    assert not group.consumers


def test_a_group_that_left_memory_is_copied_whole(harness: JournalHarness) -> None:
    group = busy_past(harness)
    before = describe_group(group)
    look_twice(harness)
    assert not group.resident

    harness.copy(b"jobs", b"copy")

    copied = harness.group(key=b"copy")
    assert without_numbers(describe_group(copied)) == without_numbers(before)
    assert copied.number != group.number
