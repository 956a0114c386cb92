"""Redis's entries-read, known or estimated, and the lag of both modes."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from felixresp.config import Settings
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.references import trim
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.gaps import entries_read_after, estimate, redis_lag
from felixresp.engine.streams.trimming import Trim
from tests.scenarios.world import World


def group_of(entries: int, read: int | None = 0) -> Group:
    keyspace = Keyspace(Settings())
    stream = keyspace.create_stream(0, b"s")
    for number in range(1, entries + 1):
        stream.append(number, [b"f", b"v"])
    return keyspace.create_group(stream, b"g", 0, read)


def test_a_stream_that_never_had_entries_has_been_read_to_the_end() -> None:
    assert estimate(group_of(0).stream, 0) == 0


def test_at_the_last_id_all_have_been_read() -> None:
    assert estimate(group_of(5).stream, 5) == 5


def test_an_emptied_stream_has_been_read() -> None:
    stream = group_of(5).stream
    stream.delete(range(1, 6))

    assert estimate(stream, 3) == 5


def test_before_or_at_the_first_entry_the_count_is_certain() -> None:
    stream = group_of(5).stream
    trim(stream, Trim(None, 3, whole=False, limit=0))

    assert estimate(stream, 2) == 2
    assert estimate(stream, 3) == 3


def test_in_the_middle_beyond_the_tail_or_below_a_hole_nothing_is_known() -> None:
    stream = group_of(5).stream

    assert estimate(stream, 2) is None
    assert estimate(stream, 6) is None
    stream.delete([3])
    assert estimate(stream, 2) is None
    assert estimate(stream, 0) is None


def test_a_known_count_goes_on_while_no_hole_lies_ahead() -> None:
    group = group_of(5, read=None)
    group.entries_read, group.head = 2, 2

    assert entries_read_after(group, [3, 4]) == 4
    group.stream.delete([4])
    assert entries_read_after(group, [3]) is None
    assert entries_read_after(group, [3, 5]) == 5
    group.head = 5
    assert entries_read_after(group, [6]) == 3


def test_before_the_first_entry_the_lag_is_the_length_unless_a_hole_lies_ahead() -> (
    None
):
    group = group_of(5, read=None)
    group.head = 0
    stream = group.stream

    assert redis_lag(group) == 5
    stream.delete([1])
    assert redis_lag(group) == 4
    stream.delete([3])
    assert redis_lag(group) is None
    stream.delete([2, 4, 5])
    assert redis_lag(group) == 0


def test_redis_counts_the_lag_from_what_was_read_or_estimates_it() -> None:
    group = group_of(5, read=None)
    group.head, group.entries_read = 2, 2

    assert redis_lag(group) == 3
    group.entries_read = None
    assert redis_lag(group) is None
    group.head = 5
    assert redis_lag(group) == 0


def _remove_consumer(world: World) -> None:
    world.remove_consumer(b"alice")


def _end_delay(world: World) -> None:
    world.run_to(200)


def _crash(world: World) -> None:
    """Deleted entries are looked for when the clients are back."""
    world.crash()
    assert world.group.lag == 3
    world.run_to(world.now_ms + 60_000)


def _delete_again(world: World) -> None:
    world.append(4)
    world.poll(b"bob")
    world.remove_consumer(b"alice")
    world.remove_consumer(b"bob")
    world.delete(4)


def _trim(world: World) -> None:
    world.append(4, 5)
    world.poll(b"bob")
    world.ack(5)
    world.remove_consumer(b"bob")
    world.stream.trim_below(5 << 64)


@pytest.mark.parametrize(
    "owe", [_remove_consumer, _crash, _end_delay, _delete_again, _trim]
)
def test_deleted_entries_are_no_work_that_is_left(owe: Callable[[World], None]) -> None:
    world = World(entries=3)
    world.poll()
    if owe is _end_delay:
        world.nack(1, 2, 3, delay_ms=100)
    world.delete(1, 2, 3)

    owe(world)

    assert world.owed
    assert world.group.lag == 0
    assert world.poll() == []
    assert world.owed == []


def test_the_lag_counts_what_is_left_of_the_owed_entries() -> None:
    world = World(entries=5)
    world.poll(count=4)
    world.delete(2, 3)

    world.remove_consumer(b"alice")

    assert world.group.lag == 3
    assert world.poll() == [1, 4, 5]


def test_who_asks_for_the_lag_again_looks_for_no_entry_again() -> None:
    """Whatever was deleted, trimmed, handed out or owed in the meantime."""
    world = World(entries=60, stream_node_max_entries=2)
    world.poll(count=50)
    world.delete(3, 5, 58)
    world.remove_consumer(b"alice")
    assert world.group.lag == 57
    world.delete(6, 20, 33)
    world.stream.trim_below(9 << 64)
    world.delete(40)
    world.evict()  # whoever looks for an entry from here on misses its node

    assert world.group.lag == 57 - 3 - 5 - 1
    assert world.group.lag == 57 - 3 - 5 - 1


def test_an_id_that_comes_again_counts_again() -> None:
    world = World(entries=3)
    world.poll()
    world.delete(2, 3)
    world.remove_consumer(b"alice")
    assert world.group.lag == 1

    world.stream.set_id(1 << 64, 1, 0)
    world.append(2)

    assert world.group.lag == 2
    assert world.poll() == [1, 2]


@pytest.mark.slow
def test_after_a_crash_with_more_than_usual_the_lag_is_right_after_some_looks() -> None:
    """Nobody else waits until 25,000 entries were looked for."""
    world = World(25_000, group_max_in_flight=10**6, group_max_poll_entries=10**6)
    world.poll(count=25_000)
    world.stream.delete([number << 64 for number in range(1, 25_000)])
    world.remove_consumer(b"alice")

    lags = [world.group.lag for _ in range(4)]

    assert lags == [15_000, 5_000, 1, 1]
