"""Entries for later, through the commands."""

from __future__ import annotations

import random
import tracemalloc
from zlib import crc32

import pytest

from felixresp.engine.changes import Appended
from felixresp.engine.ids import parse_id
from felixresp.engine.payload.packing import pack_id
from felixresp.engine.scheduling.due_entries import SLICE, append_due
from felixresp.engine.scheduling.schedule import schedule_entry
from felixresp.engine.streams.nodes import decode_fields
from felixresp.system.time_zones import find_zone
from tests.commands.driver import WALL_MS, Driver
from tests.support.replies import as_dict

from .replies import events, tickets, values

BAD_DUE = (
    "ERR The due field must be unix time in milliseconds,"
    " or + and a delay in milliseconds"
)


def later(driver: Driver, *delays: int, key: str = "s") -> list[str]:
    add = "XADD {} * n {} due +{}"
    return [driver.show(add.format(key, n, ms)) for n, ms in enumerate(delays)]


def one_slice(driver: Driver) -> bool:
    return append_due(driver.keyspace, driver.wall_ms, driver.server.load, find_zone)


def test_an_entry_is_hidden_until_it_is_due_and_then_has_a_new_id(
    driver: Driver,
) -> None:
    assert driver.show("XADD s * n 0 due +1000") == f"{WALL_MS}-0"
    assert events(driver) == [b"xschedule"]
    driver.pass_time(999)

    info = as_dict(driver.show("XINFO STREAM s"))
    assert (info["length"], info["entries-added"]) == (0, 0)
    assert info["last-generated-id"] == f"{WALL_MS}-0"
    assert driver.show("XSCHEDULE LIST s") == [
        [
            "id",
            f"{WALL_MS}-0",
            "due",
            WALL_MS + 1000,
            "fields",
            ["n", "0", "due", "+1000"],
        ]
    ]

    driver.pass_time(1)

    assert events(driver) == [b"xadd"]
    assert driver.show("XREADGROUP GROUP g c STREAMS s >") == [
        ["s", [[f"{WALL_MS + 1000}-0", ["n", "0", "due", "+1000"]]]]
    ]
    assert driver.show("XSCHEDULE LEN s") == 0
    assert driver.show(f"XDEL s {WALL_MS}-0") == 0


@pytest.mark.parametrize("due", ["''", "0", "+0", WALL_MS, "100000000000"])
def test_a_time_that_is_not_in_the_future_appends_at_once(
    driver: Driver, due: object
) -> None:
    assert driver.show(f"XADD s 5-0 due {due} due +9") == "5-0"
    assert (driver.show("XLEN s"), driver.show("XSCHEDULE LEN s")) == (1, 0)


@pytest.mark.parametrize(
    "due",
    [
        "1700000000",
        "00",
        "-1",
        "+",
        "++1",
        "+1.5",
        "' +1'",
        "+" + "1" * 13,
        "1" * 14,
        "1" * 11,
        "1_00000000000",
    ],
)
def test_a_bad_time_is_refused_and_makes_no_stream(driver: Driver, due: str) -> None:
    driver.script("CONFIG SET stream-due-field due")

    assert driver.error(f"XADD new * due {due}") == BAD_DUE
    assert driver.changes == []


@pytest.mark.parametrize("id_", ["5-0", "5-*"])
def test_an_entry_for_later_needs_a_generated_id(driver: Driver, id_: str) -> None:
    error = driver.error(f"XADD s {id_} due +1")

    assert error == "ERR An entry for later needs the ID *"


@pytest.mark.parametrize("cold", [False, True])
def test_entries_come_by_time_and_then_by_ticket(driver: Driver, cold: bool) -> None:
    chance = random.Random(1)
    delays = [chance.randrange(1, 20) for _ in range(300)]
    added = later(driver, *delays)
    cancelled = chance.sample(range(300), 60)
    assert driver.show("XDEL s " + " ".join(added[n] for n in cancelled)) == 60
    waiting = sorted((ms, n) for n, ms in enumerate(delays) if n not in cancelled)

    came = []

    for passed_ms in range(3, 22, 3):
        if cold:
            driver.chill(b"s")
        driver.pass_time(3)
        came += [
            decode_fields(c.entry)[1] for c in driver.changes if type(c) is Appended
        ]
        assert came == [b"%d" % n for ms, n in waiting if ms <= passed_ms]


def test_a_clock_that_is_set_back_repeats_nothing(driver: Driver) -> None:
    later(driver, 10, 20)
    driver.pass_time(10)

    driver.pass_time(-1000)
    driver.pass_time(1009)
    assert values(driver) == ["0"]
    driver.pass_time(1)
    assert values(driver) == ["0", "1"]


def test_xdel_counts_tickets_and_entries_once_with_one_event(driver: Driver) -> None:
    added = later(driver, 5, 0, 5, 5, 5, 5)
    driver.chill(b"s")

    assert driver.show(f"XDEL s {added[0]} {added[1]} {added[0]} {added[5]} 1-1") == 3

    assert events(driver) == [b"xdel"]
    assert tickets(driver) == added[2:5]


def test_a_long_xdel_has_one_event_too(driver: Driver) -> None:
    added = later(driver, *[5, 0] * 600)

    assert driver.show([b"XDEL", b"s", *(id_.encode() for id_ in added)]) == 1200

    assert events(driver) == [b"xdel"]


@pytest.mark.parametrize("policy", ["KEEPREF", "DELREF", "ACKED"])
def test_xdelex_cancels_under_every_policy(driver: Driver, policy: str) -> None:
    (ticket,) = later(driver, 5)

    assert driver.show(f"XDELEX s {policy} IDS 2 {ticket} {ticket}") == [1, -1]

    driver.pass_time(5)
    assert driver.show("XLEN s") == 0


def test_xsetid_stays_at_or_above_the_tickets_that_wait(driver: Driver) -> None:
    first, second = later(driver, 5, 5)
    assert "smaller than the target stream top" in driver.error(f"XSETID s {first}")

    driver.script(f"XDEL s {second}\nXSETID s {first}")

    assert driver.show("XADD s * n again due +1") == second
    assert tickets(driver) == [first, second]
    driver.script("COPY s copy")
    driver.pass_time(5)
    assert values(driver) == values(driver, key="copy") == ["again", "0"]


def test_entries_wait_while_the_stream_has_no_id_left(driver: Driver) -> None:
    (ticket,) = later(driver, 5)
    driver.script(f"XSETID s {2**64 - 1}-{2**64 - 1}")
    driver.pass_time(5)

    driver.script(f"XSETID s {ticket}")
    driver.pass_time(60_000)

    assert values(driver) == ["0"]


def test_an_idempotent_producer_gets_the_ticket_again(driver: Driver) -> None:
    add = "XADD s IDMP p 1 * n 0 due +5"
    ticket = driver.show(add)

    assert driver.show(add) == ticket
    driver.pass_time(5)
    assert driver.show(add) == ticket
    assert (values(driver), tickets(driver)) == (["0"], [])


def test_the_limit_counts_now_and_later_apart(driver: Driver) -> None:
    driver.script("XCFGSET s MAX-BACKLOG 1\nXADD s * n now\nXADD s * n later due +5")

    assert driver.error("XADD s * n more due +5").startswith("FULL ")
    driver.pass_time(5)
    assert values(driver) == ["now", "later"]
    driver.script("XADD s * n more due +5")


def test_a_unique_value_follows_its_entry_from_ticket_to_id(driver: Driver) -> None:
    driver.script("XCFGSET s UNIQUE-FIELD n")
    (ticket,) = later(driver, 5)
    assert driver.show("XADD s * n 0") == driver.show("XADD s * n 0 due +1") == ticket

    driver.pass_time(5)

    assert driver.show("XADD s * n 0") == f"{WALL_MS + 5}-0"
    driver.script("XREADGROUP GROUP g c STREAMS s >")
    again = driver.show("XADD s * n 0 due +5")
    driver.script(f"XDEL s {again}")
    assert driver.show("XADD s * n 0 due +5") not in (ticket, again)


def test_a_ticket_below_a_groups_head_still_absorbs(driver: Driver) -> None:
    driver.script("XCFGSET s UNIQUE-FIELD n")
    (ticket,) = later(driver, 5)
    driver.script("XADD s * n other\nXREADGROUP GROUP g c STREAMS s >")

    assert driver.show("XADD s * n 0") == ticket


def test_trims_and_lag_do_not_see_the_schedule(driver: Driver) -> None:
    driver.script("XADD s * n a\nXADD s * n b\nXADD s * n c")
    driver.script("CONFIG SET group-mode redis\nXGROUP CREATE s redis $")

    driver.script("XADD s MAXLEN 2 * n d due +5")

    assert values(driver) == ["b", "c"]
    assert [as_dict(g)["lag"] for g in driver.show("XINFO GROUPS s")] == [2, 0]
    driver.script("XTRIM s MAXLEN 0\nXCFGSET s DUE-FIELD ''")
    driver.pass_time(5)
    assert values(driver) == ["d"]


def test_list_pages_by_ticket(driver: Driver) -> None:
    added = later(driver, *[5] * 1010)
    driver.chill(b"s")

    assert tickets(driver) == added[:100]
    assert tickets(driver, "s COUNT 5000") == added[:1000]
    assert tickets(driver, f"s ({added[3]} + COUNT 4") == added[4:8]
    assert tickets(driver, f"s {added[4]} ({added[7]}") == added[4:7]
    assert tickets(driver, "s + -") == tickets(driver, "s COUNT 0") == []
    assert (tickets(driver, "none"), driver.show("XSCHEDULE LEN none")) == ([], 0)
    for words in ("-", "- + COUNT", "- + LIMIT 1"):
        assert driver.error(f"XSCHEDULE LIST s {words}") == "ERR syntax error"


def test_reports_show_the_schedule(driver: Driver) -> None:
    before = driver.show("MEMORY USAGE s")
    ticket, _, _ = later(driver, 70, 50, 0)
    driver.script("XREADGROUP GROUP g c STREAMS s >")
    driver.script(f"XCRON SET s c '* * * * *' FIELDS f {'x' * 5000}")

    explained = as_dict(driver.show(f"XEXPLAIN s g {ticket}"))
    row = as_dict(driver.show("XOVERVIEW"))["rows"][0]

    assert (explained["state"], explained["until"]) == ("scheduled", WALL_MS + 70)
    shown = [as_dict(row)[name] for name in ("scheduled", "next-due", "cron-schedules")]
    assert shown == [2, WALL_MS + 50, 1]
    assert driver.show("MEMORY USAGE s") > before + 5100


@pytest.mark.parametrize(
    ("lines", "db", "key"),
    [
        ("RENAME s t", 0, "t"),
        ("MOVE s 1", 1, "s"),
        ("SWAPDB 0 2", 2, "s"),
        ("COPY s t\nDEL s", 0, "t"),
    ],
)
def test_schedule_and_cron_go_with_the_stream(
    driver: Driver, lines: str, db: int, key: str
) -> None:
    later(driver, 2, 1, 2, 1)
    driver.script("XCRON SET s c '* * * * *' FIELDS n cron")
    driver.chill(b"s")

    driver.script(f"{lines}\nSELECT {db}")

    due_queues = driver.keyspace.ledger.due_queues
    assert (due_queues.scheduled, due_queues.cron_count) == (4, 1)
    driver.pass_time(2)
    driver.pass_time(60_000)
    assert values(driver, key=key) == ["1", "3", "0", "2", "cron"]


@pytest.mark.parametrize(
    "lines",
    [
        "DEL s",
        "FLUSHALL",
        "SET s 1",
        "PEXPIRE s 1",
        "DEBUG SET-ACTIVE-EXPIRE 0\nPEXPIRE s 1",
    ],
)
def test_schedule_and_cron_end_with_the_stream(driver: Driver, lines: str) -> None:
    later(driver, 5, 5, 5, 5)
    driver.script(f"XCRON SET s c '* * * * *' FIELDS n cron\n{lines}")

    driver.pass_time(60_000)

    ledger = driver.keyspace.ledger
    assert b"xadd" not in events(driver)
    assert (ledger.due_queues.scheduled, ledger.due_queues.cron_count) == (0, 0)
    assert ledger.cache.bytes == 0


def restore(driver: Driver, body: bytes) -> object:
    payload = body + crc32(body).to_bytes(4, "little")
    return driver.show([b"RESTORE", b"t", b"0", payload, b"REPLACE"])


@pytest.mark.slow(everywhere=True)
def test_a_damaged_dump_is_refused_or_works(driver: Driver) -> None:
    first, second, *_ = later(driver, 5, 5, 5, 9)
    driver.script(f"XDEL s {first}\nXCRON SET s c '* * * * *' FIELDS n cron")
    body = driver.show("DUMP s").encode("latin-1")[:-4]
    driver.script("DEL s")
    assert restore(driver, body) == "OK"
    refused = 0

    for at in range(body.index(pack_id(parse_id(second.encode()))), len(body)):
        driver.wall_ms = WALL_MS
        if restore(driver, body[:at] + bytes([body[at] ^ 2]) + body[at + 1 :]) != "OK":
            refused += 1
            continue
        waiting = tickets(driver, "t")
        assert len(waiting) == driver.show("XSCHEDULE LEN t")
        driver.pass_time(60_000)
        left = tickets(driver, "t")
        assert len(driver.show("XRANGE t - +")) >= len(waiting) - len(left)

    assert refused > 200


def test_a_slice_is_bounded_and_a_backlog_delays_no_other_stream(
    driver: Driver,
) -> None:
    driver.script("CONFIG SET stream-due-field due")
    later(driver, *[1] * 3 * SLICE)
    later(driver, 2, key="other")
    driver.wall_ms += 2

    assert one_slice(driver)

    assert (driver.show("XLEN s"), driver.show("XLEN other")) == (SLICE - 1, 1)


def test_a_slice_loads_cold_nodes_together_and_only_a_few(driver: Driver) -> None:
    later(driver, *[1, 9, 9] * 200)
    driver.chill(b"s")
    driver.wall_ms += 1

    assert one_slice(driver)

    assert [len(missing.nodes) for missing in driver.server.loaded] == [16] * 4


def test_times_that_are_entered_again_leave_the_due_queues_small(
    driver: Driver,
) -> None:
    later(driver, 10**9)
    for _ in range(300):
        later(driver, 1)
        driver.script("XCRON SET s c '0 0 1 1 *' FIELDS f v\nXCRON DEL s c")
        driver.pass_time(1)
        due_queues = driver.keyspace.ledger.due_queues
        assert max(len(due_queues.schedules), len(due_queues.cron_runs)) < 100


@pytest.mark.slow
def test_an_entry_takes_under_50_bytes_beside_the_cache() -> None:
    driver, count = Driver(), 10_000
    stream = driver.keyspace.create_stream(0, b"s")
    tracemalloc.start()
    for n in range(count):  # Each is the earliest, which is worst for the heap.
        schedule_entry(
            stream, stream.next_id(WALL_MS), 2 * WALL_MS - n, [b"n", b"x" * 500]
        )
        driver.keyspace.take()
    driver.chill(b"s")
    driver.server.shelf.clear()
    used_bytes = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()

    assert used_bytes / count < 50
