"""Keyspace events follow from the changes alone."""

from __future__ import annotations

import typing

import pytest

from felixresp.config import Settings
from felixresp.engine import changes
from felixresp.engine.changes import Change
from felixresp.engine.groups import poll
from felixresp.engine.groups.consumers.members import member_named
from felixresp.engine.keys.databases import swap
from felixresp.engine.keys.events import events
from felixresp.engine.keys.keyspace import Keyspace

EVERY = typing.get_args(Change)


def told(keyspace: Keyspace) -> list[str]:
    """``class event db key`` of what changed since the last call."""
    return [
        f"{event.kind} {event.name.decode()} {event.db} {event.key.decode()}"
        for event in events(keyspace.take())
    ]


@pytest.fixture
def keyspace() -> Keyspace:
    return Keyspace(Settings(group_max_attempts=1, group_visibility_timeout_ms=10))


def test_every_change_fills_all_columns_of_the_table() -> None:
    columns = "DURABLE", "MUST_WAIT", "WAKES", "WATCHED", "KIND", "event"

    rows = [found for found in vars(changes).values() if hasattr(found, "DURABLE")]

    assert set(rows) == set(EVERY)
    for kind in EVERY:
        assert [name for name in columns if not hasattr(kind, name)] == [], kind


def test_what_has_an_event_waits_for_its_commit() -> None:
    for kind in filter(lambda kind: kind.event, EVERY):
        assert kind.DURABLE is kind.MUST_WAIT is True, kind


def test_an_event_names_the_key_as_it_was_called_then(keyspace: Keyspace) -> None:
    string = keyspace.set_string(0, b"a", b"1")
    keyspace.rename(string, 0, b"b")
    keyspace.set_expiry(string, 100)
    keyspace.rename(string, 1, b"b")
    keyspace.drop(string)

    assert told(keyspace) == [
        "n new 0 a",
        "$ set 0 a",
        "n new 0 b",
        "g rename_from 0 a",
        "g rename_to 0 b",
        "g expire 0 b",
        "n new 1 b",
        "g move_from 0 b",
        "g move_to 1 b",
        "g del 1 b",
    ]


def test_an_event_names_the_database_as_it_was_before_a_swap(
    keyspace: Keyspace,
) -> None:
    string = keyspace.set_string(0, b"a", b"")
    swap(keyspace, 0, 1)
    keyspace.rename(string, 1, b"b")
    swap(keyspace, 1, 2)
    keyspace.drop(string)
    swap(keyspace, 2, 3)

    assert told(keyspace) == [
        "n new 0 a",
        "$ set 0 a",
        "n new 1 b",
        "g rename_from 1 a",
        "g rename_to 1 b",
        "g del 2 b",
    ]


def test_a_value_that_takes_the_place_of_another_says_so(keyspace: Keyspace) -> None:
    keyspace.create_stream(0, b"a")
    string = keyspace.set_string(0, b"b", b"1")
    keyspace.set_expiry(string, 100)
    keyspace.take()

    keyspace.set_string(0, b"b", b"2")
    keyspace.set_string(0, b"a", b"1")
    keyspace.rename(string, 0, b"a")

    assert told(keyspace) == [
        "o overwritten 0 b",
        "$ set 0 b",
        "o overwritten 0 a",
        "c type_changed 0 a",
        "$ set 0 a",
        "n new 0 a",
        "g rename_from 0 b",
        "g rename_to 0 a",
        "o overwritten 0 a",
    ]


def test_a_flushed_key_has_no_event_and_an_expired_one_its_own(
    keyspace: Keyspace,
) -> None:
    keyspace.set_expiry(keyspace.set_string(0, b"a", b""), 100)
    keyspace.set_string(0, b"b", b"")
    keyspace.take()

    keyspace.expire_due(100)
    keyspace.flush(None)
    keyspace.set_string(0, b"b", b"")

    assert told(keyspace) == ["x expired 0 a", "n new 0 b", "$ set 0 b"]


def test_a_dead_letter_has_an_event(keyspace: Keyspace) -> None:
    stream = keyspace.create_stream(0, b"s")
    group = keyspace.create_group(stream, b"g", 0, None)
    stream.append(1 << 64, [b"f", b"v"])
    member = member_named(group, b"c", 0)
    poll.poll(group, member, 0, count=1)
    keyspace.take()

    keyspace.run_due_timers(10)
    poll.poll(group, member, 10, count=1)

    assert told(keyspace) == ["t xdead 0 s"]
