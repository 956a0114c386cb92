"""The list of what a group gave up on."""

from __future__ import annotations

import dataclasses

from felixresp.engine.groups.dlq.dead_letters import (
    DeadLetter,
    DeadLetters,
    discard,
    redrive,
)
from felixresp.engine.groups.settle import FATAL
from felixresp.engine.ids import MAX_ID, MIN_ID
from tests.scenarios.world import World

LETTER = DeadLetter(1, 3, b"attempts", b"", b"alice", 10, 20, 0)


def letters(*ids: int) -> DeadLetters:
    found = DeadLetters()
    for id_ in ids:
        found.add(dataclasses.replace(LETTER, id=id_))
    return found


def ids_of(letters: DeadLetters) -> list[int]:
    return [letter.id for letter in letters.between(MIN_ID, MAX_ID)]


def test_letters_are_listed_in_id_order_whenever_they_came() -> None:
    found = letters(5, 1, 3)

    assert ids_of(found) == [1, 3, 5]
    assert [letter.id for letter in found.between(2, 5)] == [3, 5]
    assert [letter.id for letter in found.between(2, 4)] == [3]
    assert list(found.between(6, 9)) == []


def test_a_letter_listed_again_is_listed_once() -> None:
    found = letters(1, 1)

    assert ids_of(found) == [1]
    assert len(found.remove([1, 1])) == 1
    assert found.remove([1]) == []
    assert ids_of(found) == []


def test_a_redriven_letter_is_off_the_list_and_kept() -> None:
    found = letters(1, 2)

    found.redrive([1, 9])

    assert ids_of(found) == [2]
    assert found.redriven.keys() == {1}
    found.add(LETTER)
    assert found.redriven == {}


def test_the_list_stays_in_order_while_many_come_and_go() -> None:
    found = letters(*range(1000))

    for id_ in range(0, 990):
        found.remove([id_])
    found.add(dataclasses.replace(LETTER, id=985))

    assert ids_of(found) == [985, *range(990, 1000)]
    assert [letter.id for letter in found.between(0, 991)] == [985, 990, 991]


def test_many_letters_are_redriven_or_discarded_in_one_change() -> None:
    world = World(entries=5000, group_max_poll_entries=5000)
    world.poll(count=5000)
    world.nack(*range(1, 5001), mode=FATAL)
    world.changes()

    assert redrive(world.group, [id_ << 64 for id_ in range(1, 3001)]) == 3000
    assert discard(world.group, [id_ << 64 for id_ in range(3001, 5001)]) == 2000

    assert [len(change.ids) for change in world.changes()] == [3000, 2000]
    assert len(set(world.group.pending.values())) == 1
    assert world.owed == list(range(1, 3001))


def test_retries_and_deaths_are_counted_by_their_cause() -> None:
    world = World(entries=4, group_max_attempts=2)
    world.poll()
    world.nack(1, 2, mode=FATAL)
    world.lapse()
    world.poll()
    world.lapse()
    world.poll()

    counts = world.keyspace.ledger.counts
    assert counts["entries_retried"] == 2
    assert counts["entries_dead"] == 4
    assert counts["entries_dead_by_consumer"] == 2
    assert counts["entries_dead_by_attempts"] == 2


def test_letters_that_were_stored_are_in_order_again() -> None:
    stored = [
        dataclasses.replace(LETTER, id=i, dead_ms=i * 7 % 5) for i in (4, 2, 9, 7)
    ]
    found = DeadLetters()

    for letter in stored:
        found.restore(letter, listed=True)
    found.build_indexes()

    assert ids_of(found) == [2, 4, 7, 9]
    newest = sorted(stored, key=lambda each: (each.dead_ms, each.id), reverse=True)
    assert list(found.died_since(0)) == newest
