"""What XOVERVIEW tells of a group is the same when it left memory or the server began
anew."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from felixresp.engine.groups.group import Group
from felixresp.engine.groups.stats.overview import GroupStatus
from felixresp.storage.formats.records import decode_group, encode_group
from tests.storage.harness import JournalHarness
from tests.storage.test_eviction import busy_past, look_twice

START_MS = 1_700_000_000_000
OF_THE_PAST = ("group", "finished_rate", "recently_finished", "recently_expired")


def figures(group: Group, now_ms: int = START_MS + 120_000) -> dict[str, Any]:
    """All are of one moment, when clients would be back after a start."""
    found = GroupStatus(group, now_ms)
    told = {name: getattr(found, name) for name in dir(found) if name[0] != "_"}
    return {name: value for name, value in told.items() if not callable(value)}


def lasting(found: dict[str, Any]) -> dict[str, Any]:
    """No counter of the process that ended has a part in it."""
    return {name: value for name, value in found.items() if name not in OF_THE_PAST}


def test_a_group_that_left_memory_keeps_its_figures(harness: JournalHarness) -> None:
    harness.now_ms = START_MS
    group = busy_past(harness)
    harness.checkpoint()
    before = figures(group)

    look_twice(harness)

    assert not group.resident
    after = figures(group)
    assert not group.resident
    assert before["dead_letters"] == 1
    assert before["owed"] == 4
    assert after["dead_hour"] == 1
    assert after == before


def test_it_still_sees_what_comes_and_goes(harness: JournalHarness) -> None:
    harness.now_ms = START_MS
    group = busy_past(harness)
    look_twice(harness)
    before = figures(group)

    harness.append(3)
    harness.delete(group.stream.last_id)

    assert figures(group)["waiting"] == before["waiting"] + 2


def test_letters_of_a_group_that_left_memory_grow_old(harness: JournalHarness) -> None:
    harness.now_ms = START_MS
    group = busy_past(harness)
    look_twice(harness)

    assert figures(group, START_MS + 59 * 60_000)["dead_hour"] == 1
    assert figures(group, START_MS + 61 * 60_000)["dead_hour"] == 0


@pytest.mark.parametrize("ending", ["crash", "stop"])
def test_after_a_restart_the_figures_are_the_same(
    harness: JournalHarness, ending: str
) -> None:
    harness.now_ms = START_MS
    group = busy_past(harness)
    before = lasting(figures(group))

    getattr(harness, ending)()
    harness.resume()

    [again] = harness.stream().groups.values()
    assert again is not group
    assert lasting(figures(again)) == before
    if ending == "stop":  # After a crash, the journal's entries are in memory.
        assert not any(node.resident for node in again.stream.nodes)


def test_how_long_entries_wait_is_known_after_a_restart(
    harness: JournalHarness,
) -> None:
    """Their node is not read for it."""
    harness.now_ms = START_MS
    group = harness.group()
    harness.append(1)
    harness.ack(*harness.poll(1))
    harness.checkpoint()  # The group has finished all.
    added_ms = harness.now_ms
    harness.append(1)
    harness.now_ms += 5000
    harness.append(1)

    harness.stop()
    harness.resume()

    group = harness.group()
    assert not group.stream.nodes[0].resident
    assert GroupStatus(group, harness.now_ms).oldest_ms == added_ms


def test_since_when_it_is_paused_is_known_after_a_stop(harness: JournalHarness) -> None:
    """The journal does not say when, so after a crash only a checkpoint knows."""
    harness.now_ms = START_MS
    harness.pause(paused=True)
    since_ms = harness.now_ms
    harness.stop()
    harness.resume()
    assert (harness.group().paused, harness.group().paused_ms) == (True, since_ms)

    harness.pause(paused=False)
    harness.pause(paused=True)
    harness.commit()
    harness.crash()
    harness.resume()
    assert (harness.group().paused, harness.group().paused_ms) == (True, 0)


def test_an_entry_that_was_trimmed_is_not_how_long_others_wait(
    harness: JournalHarness,
) -> None:
    """Nobody knows then which one is the first, but it is none that is gone."""
    harness.now_ms = START_MS
    harness.group()
    for _ in range(9):  # Nodes have three.
        harness.append(1)
        harness.now_ms += 1000
    harness.checkpoint()
    harness.stop()
    harness.resume()

    harness.trim(7)  # The node with the third one is not read again for a checkpoint.
    harness.keyspace.ledger.cache.shrink(0)
    harness.checkpoint()
    harness.stop()
    harness.resume()

    oldest_ms = GroupStatus(harness.group(), harness.now_ms).oldest_ms
    assert START_MS + 2000 <= oldest_ms <= START_MS + 3000


def test_a_record_without_the_first_new_entry_opens(harness: JournalHarness) -> None:
    """An earlier release wrote none."""
    harness.append(3)
    harness.poll(1)
    group = harness.group()
    assert group.cache_first_new_id()
    snapshot = group.snapshot()

    for first_id_above_head in (0, snapshot.first_id_above_head):
        data = encode_group(replace(snapshot, first_id_above_head=first_id_above_head))
        again = decode_group(group.stream, group.number, data)

        assert (again.first_id_above_head, again.head) == (
            first_id_above_head,
            group.head,
        )
        assert again.own_settings == group.own_settings
