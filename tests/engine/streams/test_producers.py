"""What a stream remembers of its producers: which IDs, how many, how long."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from felixresp.config import Settings
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.producers import (
    BYTES_MAX,
    TRACKED_BYTES,
    History,
    Tracked,
    configure,
    content_iid,
    first_added,
    remember,
    restore,
)
from felixresp.engine.streams.stream import Stream

START_MS = 1_000_000
DURATION_MS = 100_000

texts = st.binary(max_size=3)
pairs = st.lists(st.tuples(texts, texts), min_size=1, max_size=5)


@pytest.fixture
def keyspace() -> Keyspace:
    return Keyspace(Settings())


@pytest.fixture
def stream(keyspace: Keyspace) -> Stream:
    return keyspace.create_stream(0, b"s")


def add(
    stream: Stream, iid: bytes, pid: bytes = b"shop", now_ms: int = START_MS
) -> int:
    id_ = stream.next_id(now_ms)
    stream.append(id_, [b"f", b"v"])
    remember(stream, Tracked(pid, iid, id_, now_ms), now_ms)
    return id_


def known(stream: Stream) -> list[bytes]:
    assert stream.producers is not None
    return [one.iid for one in stream.producers.history().tracked]


def pass_time(keyspace: Keyspace, until_ms: int) -> None:
    """The timer rings whenever something is due."""
    while (
        due_ms := keyspace.ledger.next_deadline()
    ) is not None and due_ms <= until_ms:
        keyspace.run_due_timers(due_ms)


def test_an_entry_that_comes_again_is_found_for_its_producer(stream: Stream) -> None:
    id_ = add(stream, b"1")

    assert first_added(stream, b"shop", b"1") == id_
    assert first_added(stream, b"shop", b"2") is None
    assert first_added(stream, b"till", b"1") is None
    assert stream.producers is not None
    assert stream.producers.duplicates == 1


def test_a_stream_without_idempotent_producers_has_nothing_of_them(
    stream: Stream,
) -> None:
    stream.append(1, [b"f", b"v"])

    assert first_added(stream, b"shop", b"1") is None
    assert stream.producers is None
    assert stream.ledger.next_deadline() is None


def test_the_oldest_of_a_producer_makes_room_for_the_newest(stream: Stream) -> None:
    configure(stream, 100, 2)
    add(stream, b"other", b"till")

    for iid in (b"1", b"2", b"3"):
        add(stream, iid)

    assert known(stream) == [b"other", b"2", b"3"]


def test_memory_is_bounded_when_every_entry_has_another_producer(
    stream: Stream,
) -> None:
    long = b"i" * (BYTES_MAX // 8)

    for number in range(20):
        add(stream, long, b"%d" % number)

    assert stream.producers is not None
    assert stream.producers.bytes <= BYTES_MAX
    assert list(stream.producers.pids) == [b"%d" % n for n in range(13, 20)]


@pytest.mark.slow
def test_the_newest_is_remembered_however_long_it_is(stream: Stream) -> None:
    id_ = add(stream, b"i" * (BYTES_MAX + 1))

    assert first_added(stream, b"shop", b"i" * (BYTES_MAX + 1)) == id_


def test_an_id_is_given_up_when_its_time_is_over(
    stream: Stream, keyspace: Keyspace
) -> None:
    add(stream, b"1")
    add(stream, b"2", now_ms=START_MS + 5000)

    pass_time(keyspace, START_MS + DURATION_MS - 1)
    assert known(stream) == [b"1", b"2"]
    pass_time(keyspace, START_MS + DURATION_MS)
    assert known(stream) == [b"2"]

    pass_time(keyspace, START_MS + DURATION_MS + 5000)
    assert known(stream) == []
    assert stream.ledger.next_deadline() is None


def test_an_id_from_a_clock_that_was_ahead_has_its_time_from_the_restart(
    stream: Stream, keyspace: Keyspace
) -> None:
    add(stream, b"1", now_ms=START_MS + 10**12)

    keyspace.resume(START_MS, crashed=True)

    pass_time(keyspace, START_MS + DURATION_MS - 1)
    assert known(stream) == [b"1"]
    pass_time(keyspace, START_MS + DURATION_MS)
    assert known(stream) == []


def test_ids_are_looked_through_once_a_second_at_most(
    stream: Stream, keyspace: Keyspace
) -> None:
    for number in range(2000):
        add(stream, b"%d" % number, b"%d" % number, START_MS + number)
    looks = 0

    while (due_ms := stream.ledger.next_deadline()) is not None:
        keyspace.run_due_timers(due_ms)
        looks += 1

    assert known(stream) == []
    assert looks <= 4


def test_many_whose_time_is_over_go_some_at_a_time(
    stream: Stream, keyspace: Keyspace
) -> None:
    for number in range(2500):
        add(stream, b"1", b"%d" % number)

    left = []
    while (due_ms := stream.ledger.next_deadline()) is not None:
        keyspace.run_due_timers(due_ms)
        left.append(len(known(stream)))

    assert left == [1500, 500, 0]


def test_an_id_can_be_used_again_when_it_was_given_up(
    stream: Stream, keyspace: Keyspace
) -> None:
    add(stream, b"1")
    pass_time(keyspace, START_MS + DURATION_MS)

    assert first_added(stream, b"shop", b"1") is None
    id_ = add(stream, b"1", now_ms=START_MS + DURATION_MS)

    assert first_added(stream, b"shop", b"1") == id_


def test_other_settings_void_all_ids_and_the_same_ones_none(stream: Stream) -> None:
    configure(stream, 50, 10)
    add(stream, b"1")

    configure(stream, 50, 10)
    assert known(stream) == [b"1"]

    configure(stream, 51, 10)
    assert known(stream) == []
    assert stream.producers is not None
    assert stream.producers.added == 1


def test_a_shorter_duration_holds_for_the_next_id(
    stream: Stream, keyspace: Keyspace
) -> None:
    configure(stream, 86400, 10)
    add(stream, b"1")

    configure(stream, 10, 10)
    add(stream, b"2")
    pass_time(keyspace, START_MS + 10_000)

    assert known(stream) == []


def test_a_stream_keeps_the_settings_it_was_made_under(
    keyspace: Keyspace,
) -> None:
    keyspace = Keyspace(Settings(stream_idmp_duration=7, stream_idmp_maxsize=8))
    old = keyspace.create_stream(0, b"old")

    keyspace.settings.set("stream-idmp-duration", "9")
    new = keyspace.create_stream(0, b"new")

    found = [stream.producers and stream.producers.history() for stream in (old, new)]
    assert found == [History(7, 8), History(9, 8)]


def test_the_defaults_are_those_of_the_settings() -> None:
    settings = Settings()

    assert History() == History(
        settings.stream_idmp_duration, settings.stream_idmp_maxsize
    )


def test_all_that_is_remembered_can_be_given_to_another_stream(
    stream: Stream, keyspace: Keyspace
) -> None:
    configure(stream, 50, 2)
    for iid in (b"1", b"2", b"3"):
        add(stream, iid)
    first_added(stream, b"shop", b"3")
    assert stream.producers is not None
    history = stream.producers.history()
    other = keyspace.create_stream(0, b"copy")
    add(other, b"own")

    restore(other, history, START_MS)

    assert other.producers is not None
    assert other.producers.history() == history
    assert (history.added, history.duplicates) == (3, 1)
    pass_time(keyspace, START_MS + 50_000)
    assert known(other) == []


def test_counted_bytes_go_with_the_ids(stream: Stream, keyspace: Keyspace) -> None:
    add(stream, b"12", b"shop")
    assert stream.producers is not None
    assert stream.producers.bytes == TRACKED_BYTES + 6

    pass_time(keyspace, START_MS + DURATION_MS)

    assert stream.producers.bytes == 0


@given(pairs, st.data())
def test_the_content_has_the_same_id_in_any_order(
    content: list[tuple[bytes, bytes]], data: st.DataObject
) -> None:
    other = data.draw(st.permutations(content))

    assert content_iid(flat(content)) == content_iid(flat(other))


@given(pairs, pairs)
def test_other_content_has_another_id(
    content: list[tuple[bytes, bytes]], other: list[tuple[bytes, bytes]]
) -> None:
    same = Counter(content) == Counter(other)

    assert (content_iid(flat(content)) == content_iid(flat(other))) == same


def test_a_pair_that_is_there_twice_counts_twice() -> None:
    once, twice = [b"f", b"v"], [b"f", b"v", b"f", b"v"]

    assert len({content_iid(once), content_iid(twice), content_iid(once * 3)}) == 3


def flat(content: list[tuple[bytes, bytes]]) -> list[bytes]:
    return [word for pair in content for word in pair]
