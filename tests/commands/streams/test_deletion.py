"""XDELEX, XACKDEL and the policies of XTRIM and XADD, beyond what the cases tell."""

from __future__ import annotations

import pytest

from felixresp.engine.keys.events import events
from tests.commands.driver import Driver
from tests.commands.pending import poll_some, read_some

STALE = "1-1:0123456789abcdef"
MANY = 250  # more than are deleted at once


def ids(numbers: range) -> str:
    return " ".join(f"{number}-1" for number in numbers)


def fill(driver: Driver, count: int, node_max: int = 3) -> None:
    """Entries 1-1, 2-1 ... of s in small nodes; groups g and h have read them all."""
    driver.settings.stream_node_max_entries = node_max
    driver.settings.group_max_poll_entries = count
    for number in range(1, count + 1):
        driver.script(f"XADD s {number}-1 f {number}")
    for group in "gh":
        driver.script(f"XGROUP CREATE s {group} 0")
        driver.script(f"XREADGROUP GROUP {group} a COUNT {count} STREAMS s >")


def pending(driver: Driver, group: str) -> list[str]:
    return [row[0] for row in driver.show(f"XPENDING s {group} - + 1000")]


def entries(driver: Driver) -> list[str]:
    return [id_ for id_, _ in driver.show("XRANGE s - +")]


def test_xackdel_takes_receipts(driver: Driver) -> None:
    receipts = poll_some(driver)

    answer = driver.show(f"XACKDEL s g IDS 4 {STALE} {receipts['2-1']} 1-1 4-1")

    assert answer == [-1, 1, 1, -1]
    assert entries(driver) == ["3-1", "4-1"]
    assert driver.show(f"XACKDEL s g IDS 1 {receipts['2-1']}") == [-1]


@pytest.mark.parametrize("word", ["1-1:", "1-1:xyz", "1-1:0123456789ABCDEF"])
def test_xackdel_refuses_what_is_no_receipt(driver: Driver, word: str) -> None:
    read_some(driver)

    assert driver.show(f"XACKDEL s g IDS 2 1-1 {word}") == (
        "!ERR Invalid stream ID specified as stream command argument"
    )
    assert pending(driver, "g") == ["1-1", "2-1", "3-1"]


@pytest.mark.parametrize(
    ("policy", "fate", "left"),
    [("KEEPREF", 1, MANY), ("DELREF", 1, 0), ("ACKED", 2, MANY)],
)
def test_many_ids_of_cold_nodes_are_taken_some_at_a_time(
    driver: Driver, policy: str, fate: int, left: int
) -> None:
    fill(driver, MANY)
    driver.chill(b"s")

    answer = driver.show(f"XACKDEL s g {policy} IDS {MANY} {ids(range(1, MANY + 1))}")

    assert answer == [fate] * MANY
    assert pending(driver, "g") == []
    assert len(pending(driver, "h")) == left
    assert max(len(missing.nodes) for missing in driver.server.loaded) < MANY // 3


@pytest.mark.parametrize(
    "command", ["XDEL s {}", "XDELEX s IDS {n} {}", "XACKDEL s g DELREF IDS {n} {}"]
)
def test_however_many_ids_go_it_is_one_event(driver: Driver, command: str) -> None:
    fill(driver, MANY)
    driver.script("XDEL s " + ids(range(1, 120)))

    driver.script(command.format(ids(range(1, MANY + 1)), n=MANY))

    assert [event.name for event in events(driver.changes)] == [b"xdel"]


def test_xdelex_answers_for_each_of_many_ids(driver: Driver) -> None:
    fill(driver, MANY)
    driver.script(f"XACK s g {ids(range(1, MANY, 2))}")
    driver.script(f"XACK s h {ids(range(1, MANY))}")

    answer = driver.show(f"XDELEX s ACKED IDS {MANY} {ids(range(1, MANY + 1))}")

    assert answer == [1, 2] * (MANY // 2)


@pytest.mark.parametrize(
    "command", ["XTRIM s MAXLEN 2 {}", "XADD s {} MAXLEN 3 99-1 f v"]
)
def test_a_trim_by_delref_of_cold_nodes_takes_what_is_there(
    driver: Driver, command: str
) -> None:
    fill(driver, 9)
    driver.script("XDEL s 2-1")
    driver.chill(b"s")

    driver.script(command.format("DELREF"))

    assert entries(driver)[:2] == ["8-1", "9-1"]
    assert pending(driver, "g") == pending(driver, "h") == ["2-1", "8-1", "9-1"]


@pytest.mark.parametrize(
    "command", ["XTRIM s MAXLEN 2 {}", "XADD s {} MAXLEN 3 99-1 f v"]
)
def test_a_trim_by_acked_of_cold_nodes_takes_what_is_free(
    driver: Driver, command: str
) -> None:
    fill(driver, 9)
    driver.script("XACK s g 1-1 2-1 4-1 5-1 6-1 8-1\n XACK s h 1-1 3-1 4-1 5-1 6-1 8-1")
    driver.chill(b"s")

    driver.script(command.format("ACKED"))

    assert entries(driver)[:4] == ["2-1", "3-1", "7-1", "9-1"]


def test_a_deleted_entry_stays_deleted_whatever_xsetid_says(driver: Driver) -> None:
    fill(driver, 3, node_max=1)
    driver.script("XDEL s 2-1\nXSETID s 3-1 ENTRIESADDED 3 MAXDELETEDID 1-0")

    driver.script("XTRIM s MINID 3 DELREF")

    assert pending(driver, "g") == ["2-1", "3-1"]


def test_a_trim_by_acked_takes_a_node_without_entries_that_no_group_came_to(
    driver: Driver,
) -> None:
    driver.settings.stream_node_max_entries = 2
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    driver.script("XADD s 1 f v\nXADD s 2 f v\nXADD s 3 f v\nXDEL s 2")
    driver.script("XTRIM s MINID 2")  # leaves the first node, without an entry

    assert driver.run("XTRIM s MAXLEN 0 ACKED") == 0

    info = driver.show("XINFO STREAM s")
    assert info[info.index("radix-tree-keys") + 1] == 1


def test_approximate_trimming_by_acked_ends_at_a_node_that_may_not_go(
    driver: Driver,
) -> None:
    fill(driver, 12)
    driver.script("XACK s g 2-1 5-1 8-1\n XACK s h 2-1 5-1 8-1")

    assert driver.run("XTRIM s MAXLEN ~ 0 LIMIT 3 ACKED") == 1
    assert driver.run("XTRIM s MAXLEN ~ 8 ACKED") == 1
    assert driver.run("XTRIM s MAXLEN ~ 8 ACKED") == 0
    assert driver.run("XTRIM s MINID ~ 9-1 ACKED") == 0
    assert driver.run("XTRIM s MINID ~ 9-2 ACKED") == 1


@pytest.mark.parametrize("policy", ["DELREF", "ACKED"])
def test_a_trim_that_has_nothing_to_do_looks_at_no_group(
    driver: Driver, policy: str
) -> None:
    fill(driver, 2)
    stream = driver.keyspace.stream(0, b"s")
    assert stream is not None
    stream.groups[b"g"].resident = False

    assert driver.run(f"XTRIM s MAXLEN 2 {policy}") == 0

    assert driver.server.loaded == []


def test_undelivered_deletes_only_what_the_group_has_never_had(driver: Driver) -> None:
    driver.script("XGROUP CREATE q g 0 MKSTREAM\nXGROUP CREATE q audit 0")
    driver.script("XCFGSET q DUE-FIELD due")
    ticket = driver.show("XADD q * due +1000")
    ids = [driver.show("XADD q * f v") for _ in range(6)]
    _running, acked, dead, redriven, given_back, _new = ids
    driver.script(f"""
        XPOLL q audit w COUNT 6
        XPOLL q g w COUNT 5
        XACK q g {acked}
        XNACK q g FATAL IDS 2 {dead} {redriven}
        XDLQ REDRIVE q g {redriven}
        XNACK q g SILENT IDS 1 {given_back}
    """)

    delete = f"XDELEX q UNDELIVERED g DELREF IDS 8 {ticket} {' '.join(ids)} 1-1"
    assert driver.show(delete) == [1, 2, 2, 2, 2, 2, 1, -1]
    assert [id_ for id_, _ in driver.show("XRANGE q - +")] == ids[:5]
    assert (driver.show("XDLQ LEN q g"), driver.show("XPENDING q g")[0]) == (1, 3)
    assert driver.error(f"XDELEX q UNDELIVERED h IDS 1 {dead}").startswith("NOGROUP")
