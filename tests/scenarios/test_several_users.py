"""One group whose workers sign in as different users, and one user who manages it.

Whoever may consume takes part in the work; none of them ends what another user is at,
brings back what is over, or makes a group.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.scenarios.wire.requests import LONG_MS, ack, add, explain, poll, xpoll
from tests.scenarios.wire.servers import MemoryFactory, Running, ServerFactory
from tests.support.wire import Refused, Wire

GROUP = "jobs", "workers"
WORKER = "on", "nopass", "~jobs", "+@consume"


@pytest.fixture
def factory() -> ServerFactory:
    """Permissions do not depend on the store."""
    return MemoryFactory()


@pytest.fixture
def ann(server: Running, wire: Wire) -> Iterator[Wire]:
    yield from worker(server, wire, "ann")


@pytest.fixture
def ben(server: Running, wire: Wire) -> Iterator[Wire]:
    yield from worker(server, wire, "ben")


def worker(server: Running, wire: Wire, user: str, *rules: str) -> Iterator[Wire]:
    """Signed in; the default user on ``wire`` manages the group."""
    wire.call("XGROUP", "CONFIG", "SET", *GROUP, "visibility-timeout-ms", LONG_MS)
    wire.call("ACL", "SETUSER", user, *(rules or WORKER))
    with Wire(server.port) as connection:
        connection.call("AUTH", user, "x")
        yield connection


def state(wire: Wire, number: int) -> tuple[bytes, bytes]:
    found = explain(wire, number)
    return found["state"], found["user"]


@pytest.mark.parametrize("mode", ["SILENT", "FAIL", "FATAL"])
def test_a_worker_neither_gives_back_nor_gives_up_what_another_user_is_at(
    wire: Wire, ann: Wire, ben: Wire, mode: str
) -> None:
    add(wire, 1)
    [job] = xpoll(ann, "a")

    assert ben.call("XNACK", *GROUP, mode, "IDS", 1, "1-0") == 0
    assert state(wire, 1) == (b"claimed", b"ann")

    assert ben.call("XNACK", *GROUP, mode, "IDS", 1, job.receipt) == 1


def test_a_worker_gives_back_what_its_own_user_is_at_by_the_plain_id(
    wire: Wire, ann: Wire, ben: Wire
) -> None:
    add(wire, 1)
    assert poll(ann, "a") == [1]

    assert ann.call("XNACK", *GROUP, "FAIL", "IDS", 1, "1-0") == 1

    assert poll(ben, "b") == [1]


def test_who_manages_the_group_ends_any_claim(wire: Wire, ann: Wire) -> None:
    add(wire, 1)
    assert poll(ann, "a") == [1]

    assert wire.call("XNACK", *GROUP, "FATAL", "IDS", 1, "1-0") == 1


def test_a_worker_takes_over_what_another_user_left_and_acks_what_is_done(
    wire: Wire, ann: Wire, ben: Wire
) -> None:
    """As today's clients do, with XAUTOCLAIM and XACK by plain IDs."""
    add(wire, 1, 2)
    assert poll(ann, "a") == [1, 2]

    [_, entries, _] = ben.call("XAUTOCLAIM", *GROUP, "b", 0, 0, "COUNT", 1)
    assert [id_ for id_, _ in entries] == [b"1-0"]
    assert state(wire, 1) == (b"claimed", b"ben")

    assert ack(ann, 1) == 1  # it was slow, but it did the work
    assert ack(ben, 2) == 1


def test_a_worker_does_not_redrive_what_is_over_by_force(wire: Wire, ann: Wire) -> None:
    add(wire, 1, 2)
    assert poll(ann, "a") == [1, 2]
    ann.call("XNACK", *GROUP, "FATAL", "IDS", 1, "1-0")
    ack(ann, 2)

    assert ann.call("XNACK", *GROUP, "FAIL", "IDS", 2, "1-0", "2-0", "FORCE") == 0
    assert ann.call("XCLAIM", *GROUP, "a", 0, "1-0", "2-0", "FORCE") == []
    assert [explain(wire, n)["state"] for n in (1, 2)] == [b"dead", b"finished"]

    assert wire.call("XNACK", *GROUP, "FAIL", "IDS", 1, "1-0", "FORCE") == 1


def test_a_worker_does_not_move_the_group_past_new_entries(
    wire: Wire, ann: Wire
) -> None:
    add(wire, 1, 2)
    assert poll(ann, "a", count=1) == [1]

    ann.call("XCLAIM", *GROUP, "a", 0, "1-0", "LASTID", "2-0")

    assert poll(ann, "a") == [2]


@pytest.mark.parametrize("auto", [True, False])
def test_a_worker_makes_no_group_and_brings_none_back(
    wire: Wire, ann: Wire, auto: bool
) -> None:
    add(wire, 1)
    assert ack(ann, *poll(ann, "a")) == 1
    if auto:
        wire.call("CONFIG", "SET", "group-auto-create", "yes")
    wire.call("XGROUP", "DESTROY", *GROUP)

    with pytest.raises(Refused, match="NOGROUP"):
        ann.call("XPOLL", *GROUP, "a")
    with pytest.raises(Refused, match="NOGROUP"):
        poll(ann, "a")
    assert wire.call("XINFO", "GROUPS", "jobs") == []


@pytest.mark.parametrize(
    ("rules", "may"),
    [
        ((*WORKER, "+xgroup|create"), True),
        (("on", "nopass", "%R~jobs", "+@consume", "+xgroup|create"), False),
        ((*WORKER, "+xgroup|create", "group:jobs/others"), False),
    ],
)
def test_who_may_create_a_group_has_it_made_by_polling(
    server: Running, wire: Wire, rules: tuple[str, ...], may: bool
) -> None:
    add(wire, 1)
    wire.call("XGROUP", "CREATE", "jobs", "others", "$")
    for connection in worker(server, wire, "cat", *rules):
        if may:
            reply = connection.call("XPOLL", "jobs", "new", "c")
            assert [entry[0] for entry in reply] == [b"1-0"]
        else:
            with pytest.raises(Refused, match=r"NOGROUP|No permissions"):
                connection.call("XPOLL", "jobs", "new", "c")
    names = {group[1] for group in wire.call("XINFO", "GROUPS", "jobs")}
    assert (b"new" in names) is may


def test_todays_clients_work_with_the_rights_that_redis_needs(
    server: Running, wire: Wire
) -> None:
    """A textbook worker makes its group, reads, takes over, and acks."""
    rights = "+xgroup|create", "+xreadgroup", "+xautoclaim", "+xclaim", "+xack"
    add(wire, 1, 2)
    for connection in worker(server, wire, "dan", "on", "nopass", "~jobs", *rights):
        connection.call("XGROUP", "CREATE", "jobs", "own", "0")
        words = "XREADGROUP", "GROUP", "own", "d", "COUNT", 1, "STREAMS", "jobs", ">"
        connection.call(*words)
        connection.call("XAUTOCLAIM", "jobs", "own", "d", 600_000, 0)
        assert connection.call("XCLAIM", "jobs", "own", "d", 0, "1-0", "JUSTID")
        assert connection.call("XACK", "jobs", "own", "1-0") == 1
