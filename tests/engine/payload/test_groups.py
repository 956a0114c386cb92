"""Large groups in a payload: all of it comes back, and what is alike is one step."""

from __future__ import annotations

from felixresp.engine.groups.settle import FATAL
from felixresp.engine.payload.dump import copy
from felixresp.engine.payload.groups import write_groups
from felixresp.engine.streams.stream import Stream
from tests.scenarios.world import World


def parts(entries: int) -> int:
    world = World(entries=entries, group_max_poll_entries=entries)
    world.poll(count=entries)
    return sum(1 for _ in write_groups(world.stream, world.now_ms))


def test_claims_of_one_hand_out_are_written_in_one_step() -> None:
    assert parts(5000) == parts(5)


def test_a_copy_has_all_that_is_pending_or_dead_in_a_large_group() -> None:
    world = World(entries=1000)
    world.poll(b"alice", count=300)
    for _ in range(100):
        world.poll(b"bob", count=1)
    world.nack(*range(1, 101), mode=FATAL, reason=b"bad")
    world.nack(*range(101, 151), delay_ms=500)

    copy(world.keyspace, world.stream, 0, b"copy", world.now_ms, 2**30)

    copied = world.keyspace.get(0, b"copy")
    assert isinstance(copied, Stream)
    group = copied.groups[b"workers"]
    assert group.pending.keys() == world.group.pending.keys()
    assert group.delayed.keys() == world.group.delayed.keys()
    assert group.owed == group.pending.keys() - group.delayed.keys()
    assert group.dead_letters.listed == world.group.dead_letters.listed
    held = {id_: world.group.last_consumer(id_) for id_ in group.pending}
    assert {id_: group.last_consumer(id_) for id_ in group.pending} == held
