"""A checkpoint reads a large group in slices, and stores the state at the cut."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence

import pytest

from felixresp.engine.groups.consumers.handouts import Attempt
from felixresp.engine.groups.dlq.dead_letters import DeadLetter
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.settle import FATAL
from felixresp.engine.groups.stored.dirty import read_pending
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.snapshots import (
    DELAYED,
    OWED,
    GroupSnapshot,
    PendingRecord,
)
from tests.scenarios.world import VISIBILITY_MS, World

pytestmark = pytest.mark.slow(everywhere=True)

Letter = tuple[DeadLetter, bool, Sequence[Attempt]]
State = tuple[dict[EntryID, PendingRecord], dict[EntryID, Letter]]


def state(group: Group) -> State:
    letters = group.dead_letters
    listed = {
        id_: (letter, True, tuple(group.histories.get(id_, ())))
        for id_, letter in letters.listed.items()
    }
    redriven = {id_: (letter, False, ()) for id_, letter in letters.redriven.items()}
    pending = {
        id_: record for record, ids in read_pending(group, group.pending) for id_ in ids
    }
    return pending, {**listed, **redriven}


def told(pending: dict[EntryID, PendingRecord]) -> dict[EntryID, PendingRecord]:
    """The end of a delay is not written: a record may still speak of it, or not yet."""
    return {
        id_: record._replace(state=OWED, until_ms=0)
        if record.state == DELAYED
        else record
        for id_, record in pending.items()
    }


def write(store: State, cut: GroupSnapshot) -> None:
    pending, dead = store
    for id_ in cut.dropped_pending:
        pending.pop(id_, None)
    for id_ in cut.dropped_dead:
        dead.pop(id_, None)
    pending.update(cut.pending)
    for id_, letter in cut.dead.items():
        dead[id_] = letter, True, cut.histories.get(id_, ())
    dead.update({id_: (letter, False, ()) for id_, letter in cut.redriven.items()})


def steps(world: World, chance: random.Random) -> Sequence[Callable[[], object]]:
    """Whatever changes records of a group."""
    pending = [id_ >> 64 for id_ in world.group.pending] or [1]
    some = chance.sample(pending, min(len(pending), 9))
    dead = chance.sample(world.dead, min(len(world.dead), 5))
    one, name = some[0], chance.choice([b"alice", b"bob"])
    return [
        lambda: world.poll(name, count=30),
        lambda: world.poll(name, count=30),
        lambda: world.poll(name, count=5, min_idle_ms=1),
        lambda: world.ack(*some, *dead[:1]),
        lambda: world.nack(*some, delay_ms=chance.choice([0, 300])),
        lambda: world.nack(*some, mode=FATAL, reason=b"bad"),
        lambda: world.nack(chance.randrange(1, 400), force=True),
        lambda: world.claim(name, *some, force=True),
        lambda: world.extend(one, 700, consumer=name),
        lambda: world.run_to(world.now_ms + VISIBILITY_MS // 3),
        lambda: world.redrive(*dead),
        lambda: world.discard(*dead),
    ]


def rare_steps(world: World, chance: random.Random) -> Sequence[Callable[[], object]]:
    name = chance.choice([b"alice", b"bob"])
    mode = "redis" if world.group.mode.leases else "lease"
    return [
        lambda: world.set_id(chance.randrange(400)),
        lambda: world.group.mode.leases and world.seek(chance.randrange(400)),
        lambda: world.configure(mode=mode),
        lambda: name in world.group.consumers and world.remove_consumer(name),
    ]


@pytest.mark.parametrize("seed", range(30))
def test_what_changes_while_a_cut_is_read_is_stored_as_it_was(seed: int) -> None:
    chance = random.Random(seed)
    world = World(entries=400, group_max_attempts=2)
    store: State = {}, {}
    for _ in range(12):
        for _ in range(chance.randrange(12)):
            chance.choice(steps(world, chance))()
        was = state(world.group)
        cut = world.group.snapshot()
        while cut.rest is not None and cut.rest.read_some(7) == 7:
            choose = rare_steps if chance.random() < 0.05 else steps
            chance.choice(choose(world, chance))()
        write(store, cut)
        assert told(store[0]) == told(was[0])
        assert store[1] == was[1]


def test_a_large_group_is_read_in_slices_however_it_was_handed_out() -> None:
    world = World(entries=3000, group_max_poll_entries=1000, group_max_attempts=1)
    world.poll(count=1000)
    for _ in range(1000):
        world.poll(count=1)
    world.nack(*range(1, 301), mode=FATAL)
    cut = world.group.snapshot()
    assert len(cut.pending) + len(cut.dead) <= 32
    assert cut.rest is not None

    slices = []
    while True:
        before = len(cut.pending) + len(cut.dead)
        done = cut.rest.read_some(100) < 100
        slices.append(len(cut.pending) + len(cut.dead) - before)
        if done:
            break

    assert max(slices) <= 100
    assert len(cut.pending) == 1700
    assert len(cut.dead) == 300


def test_an_ack_while_a_large_group_is_read_reads_one_record() -> None:
    world = World(entries=1000)
    world.poll()
    cut = world.group.snapshot()
    before = len(cut.pending)

    world.ack(1000)

    assert len(cut.pending) == before + 1
