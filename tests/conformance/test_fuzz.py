"""Random commands are answered as a real server does: a small part of the search.

``python -m conformance.fuzz`` goes on for as long as it is let.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

import pytest

from conformance import servers
from conformance.fuzz.lockstep import alike
from conformance.fuzz.search import SCHEDULING_FLAGS, Found, Search, shrink
from conformance.fuzz.sentences import Move
from conformance.wire import Reply
from tests.support.needs import REFERENCE_REDIS, require
from tests.support.seeds import SEED

SEEDS = range(SEED + 1, SEED + 5)


@pytest.fixture(scope="module")
def search() -> Iterator[Search]:
    require(REFERENCE_REDIS)
    authority = servers.authority()
    with (
        servers.redis(authority) as reference,
        Search(partial(servers.felixresp, "redis"), reference) as running,
    ):
        yield running


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
def test_random_commands_are_answered_as_by_redis(
    search: Search, protocol: int
) -> None:
    found = [search.run(seed, protocol) for seed in SEEDS]

    assert [str(one) for one in found if isinstance(one, Found)] == []


@pytest.mark.slow
def test_scheduling_settings_that_do_not_apply_change_no_reply() -> None:
    require(REFERENCE_REDIS)
    start = partial(servers.felixresp, "redis", flags=SCHEDULING_FLAGS)
    with (
        servers.redis(servers.authority()) as reference,
        Search(start, reference) as one,
    ):
        found = [one.run(seed, 2) for seed in SEEDS]

    assert [str(each) for each in found if isinstance(each, Found)] == []


def test_a_sequence_is_cut_down_to_what_the_difference_needs() -> None:
    moves = [Move("a", (f"SET k {n}", "GET k")) for n in range(20)]

    def differs(some: list[Move]) -> bool:
        said = [command for move in some for command in move.commands]
        return "SET k 7" in said and "SET" in " ".join(
            said[said.index("SET k 7") + 1 :]
        )

    shortest = shrink(moves, differs)

    assert [move.commands for move in shortest] == [("SET k 7",), ("SET",)]


def integer(number: int) -> Reply:
    return Reply(b":%d\r\n" % number, b"%d" % number)


def pending(idle_ms: int, count: int) -> Reply:
    id_, consumer = Reply(b"$3\r\n1-1\r\n", b"1-1"), Reply(b"$1\r\na\r\n", b"a")
    parts = id_, consumer, integer(idle_ms), integer(count)
    return Reply(b"*4\r\n" + b"".join(part.raw for part in parts), parts=parts)


@pytest.mark.parametrize(
    ("one", "other", "same"),
    [
        (pending(0, 1), pending(900, 1), True),
        (pending(0, 1), pending(3_600_000, 1), False),
        (pending(0, 1), pending(0, 2), False),
        (integer(1_000_000), integer(999_990), True),
        (integer(-1), integer(1_000_000), False),
        (integer(3), integer(4), False),
    ],
)
def test_only_times_may_differ_a_little(one: Reply, other: Reply, same: bool) -> None:
    assert alike(one, other) is same
