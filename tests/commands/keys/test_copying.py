"""Whole keys that go to another name, database or server."""

from __future__ import annotations

import pytest

from felixresp.engine.keys.events import events
from felixresp.engine.streams.stream import Stream
from tests.commands.driver import Driver
from tests.support.state import as_copied, describe_stream, without_numbers

JOBS = """
    XADD jobs 1-1 f v
    XADD jobs 2-1 f v
    XADD jobs 3-1 f v
    XGROUP CREATE jobs g 0
"""


def receipts(driver: Driver, line: str) -> list[str]:
    return [meta[3] for _, _, meta in driver.show(line)]


def stream(driver: Driver, key: bytes) -> Stream:
    found = driver.keyspace.stream(driver.client.db, key)
    assert found is not None
    return found


def dump(driver: Driver, key: str) -> bytes:
    payload = driver.run(f"DUMP {key}")
    assert isinstance(payload, bytes)
    return payload


def restore(driver: Driver, key: bytes, ttl: bytes, *words: bytes) -> object:
    return driver.show([b"RESTORE", key, ttl, *words])


def test_restore_gives_back_what_dump_gave(driver: Driver) -> None:
    driver.script(JOBS)
    driver.script("XPOLL jobs g alice COUNT 2\nXNACK jobs g FATAL IDS 1 1-1")
    driver.script("SET text value")
    other = Driver()

    restore(other, b"copy", b"0", dump(driver, "jobs"))
    restore(other, b"text", b"0", dump(driver, "text"))

    copied = describe_stream(stream(other, b"copy"), driver.now_ms)
    copied["groups"][b"g"] = without_numbers(copied["groups"][b"g"])
    original = describe_stream(stream(driver, b"jobs"), driver.now_ms)
    assert copied == as_copied(original, driver.now_ms)
    assert other.show("GET text") == "value"


def test_nodes_without_entries_do_not_pile_up_by_restore(driver: Driver) -> None:
    driver.settings.stream_node_max_entries = 1
    driver.script(JOBS)
    for node in stream(driver, b"jobs").nodes:  # what a forged payload may have
        node.dead, node.live = 1, 0

    restore(driver, b"copy", b"0", dump(driver, "jobs"))

    assert [node.first for node in stream(driver, b"copy").nodes] == [3 << 64 | 1]


def test_restore_replaces_only_where_it_is_told_to(driver: Driver) -> None:
    driver.script("SET a 1\nSET b 2 EX 100")
    payload = dump(driver, "a")

    refused = driver.error([b"RESTORE", b"b", b"0", payload])
    restore(driver, b"b", b"0", payload, b"REPLACE")

    assert refused == "BUSYKEY Target key name already exists."
    assert driver.show("GET b") == "1"
    assert driver.show("TTL b") == -1


def test_restore_sets_the_time_to_live(driver: Driver) -> None:
    driver.script("SET a 1")
    payload = dump(driver, "a")
    later_ms = driver.wall_ms + 7000

    restore(driver, b"b", b"5000", payload)
    restore(driver, b"c", b"%d" % later_ms, payload, b"ABSTTL")
    restore(driver, b"d", b"%d" % (2**63 - 1), payload)

    assert driver.show("PTTL b") == 5000
    assert driver.show("PEXPIRETIME c") == later_ms
    assert driver.show("PEXPIRETIME d") == 2**63 - 1


def test_restore_of_what_has_expired_leaves_no_key(driver: Driver) -> None:
    driver.script("SET a 1")
    payload = dump(driver, "a")

    answers = [
        restore(driver, b"new", b"1000", payload, b"ABSTTL"),
        restore(driver, b"a", b"1000", payload, b"ABSTTL", b"REPLACE"),
    ]

    assert answers == ["OK", "OK"]
    assert driver.show("EXISTS a new") == 0


@pytest.mark.parametrize("line", ["GET a", "TOUCH a", "EXPIRE a 100", "COPY a b"])
def test_the_idle_time_begins_anew_with_every_use(driver: Driver, line: str) -> None:
    driver.script("SET a 1")
    restore(driver, b"a", b"0", dump(driver, "a"), b"REPLACE", b"IDLETIME", b"100")
    driver.now_ms += 5000
    driver.script("TYPE a\nTTL a\nEXISTS a\nOBJECT ENCODING a\nMEMORY USAGE a")
    before = driver.show("OBJECT IDLETIME a")

    driver.run(line)

    assert before == 105
    assert driver.show("OBJECT IDLETIME a") == 0


def test_only_touch_counts_for_a_client_that_wants_no_touch(driver: Driver) -> None:
    driver.script("SET a 1\nXADD s 1-1 f v\nCLIENT NO-TOUCH ON")
    driver.now_ms += 5000
    driver.script("GET a\nXADD s 2-1 f v\nEXPIRE a 1000")
    before = driver.show("OBJECT IDLETIME a"), driver.show("OBJECT IDLETIME s")

    driver.run("TOUCH a")

    assert before == (5, 5)
    assert driver.show("OBJECT IDLETIME a") == 0


def test_receipts_hold_for_a_key_that_is_renamed_or_moved(driver: Driver) -> None:
    driver.script(JOBS)
    first, second, third = receipts(driver, "XPOLL jobs g alice COUNT 3")

    driver.script("RENAME jobs work")
    renamed = driver.show(f"XACK work g {first}")
    driver.script("MOVE work 5\nSELECT 5")
    moved = driver.show(f"XACK work g {second}")
    driver.script("SWAPDB 5 6\nSELECT 6")

    assert (renamed, moved) == (1, 1)
    assert driver.show(f"XACK work g {third}") == 1


def test_claims_of_a_moved_key_lapse_at_their_time(driver: Driver) -> None:
    driver.script(JOBS)
    driver.run("XPOLL jobs g alice COUNT 3")
    driver.script("MOVE jobs 5\nSWAPDB 5 6\nSELECT 6")

    driver.now_ms += driver.settings.group_visibility_timeout_ms
    driver.keyspace.run_due_timers(driver.now_ms)

    assert len(stream(driver, b"jobs").groups[b"g"].owed) == 3


def test_a_copy_is_owed_what_is_claimed_in_the_original(driver: Driver) -> None:
    driver.script(JOBS)
    (receipt,) = receipts(driver, "XPOLL jobs g alice COUNT 1")

    driver.script("COPY jobs copy")

    assert driver.show(f"XACK copy g {receipt}") == 0
    polled = driver.show("XPOLL copy g bob")
    attempts = [(id_, meta[1]) for id_, _, meta in polled]
    assert attempts == [("1-1", 2), ("2-1", 1), ("3-1", 1)]
    assert driver.show(f"XACK jobs g {receipt}") == 1


def test_a_copy_in_mode_redis_keeps_its_owners(driver: Driver) -> None:
    driver.script(JOBS)
    driver.script("XGROUP CONFIG SET jobs g mode redis")
    driver.run("XREADGROUP GROUP g alice COUNT 2 STREAMS jobs >")

    driver.script("COPY jobs copy")

    assert driver.show("XPENDING copy g - + 9") == driver.show("XPENDING jobs g - + 9")
    assert driver.show("XREADGROUP GROUP g bob STREAMS copy >")[0][1][0][0] == "3-1"


def test_a_delay_goes_on_in_a_copy(driver: Driver) -> None:
    driver.script(JOBS)
    driver.run("XPOLL jobs g alice COUNT 1")
    driver.script("XNACK jobs g FAIL IDS 1 1-1 DELAY 5000")
    payload = dump(driver, "jobs")
    driver.script("DEL jobs")
    driver.now_ms += 100_000

    restore(driver, b"copy", b"0", payload)

    group = stream(driver, b"copy").groups[b"g"]
    assert group.next_deadline() == driver.now_ms + 5000
    driver.now_ms += 5000
    driver.keyspace.run_due_timers(driver.now_ms)
    assert list(group.owed) == [1 << 64 | 1]


def test_a_copy_knows_what_its_producers_sent(driver: Driver) -> None:
    first = driver.show("XADD jobs IDMP shop order-1 * f v")

    driver.script("COPY jobs copy")

    assert driver.show("XADD copy IDMP shop order-1 * f v") == first
    assert driver.show("XLEN copy") == 1


def test_entries_that_left_memory_are_copied(driver: Driver) -> None:
    driver.settings.stream_node_max_entries = 2
    driver.script(JOBS)
    driver.chill(b"jobs")

    copied = driver.show("COPY jobs copy")

    assert copied == 1
    assert driver.show("XRANGE copy - +") == driver.show("XRANGE jobs - +")


@pytest.mark.parametrize("line", ["DUMP s", "COPY s t"])
def test_a_value_that_is_too_large_is_refused_before_it_is_read(
    driver: Driver, line: str
) -> None:
    driver.settings.proto_max_bulk_len = 1000
    driver.settings.stream_node_max_entries = 1
    driver.script("XADD s 1-1 f v\nXADD s 2-1 f " + "v" * 990)
    driver.script("XADD s 3-1 f v")
    driver.chill(b"s")

    error = driver.error(line)

    assert error.startswith("ERR The value is too large")
    assert driver.server.loaded == []
    assert driver.changes == []


def test_a_string_that_is_too_large_is_refused(driver: Driver) -> None:
    driver.settings.proto_max_bulk_len = 1000
    driver.script("SET a " + "v" * 990)

    assert driver.error("DUMP a").startswith("ERR The value is too large")


def test_restore_tells_its_keyspace_events(driver: Driver) -> None:
    driver.script("SET a 1\nXADD s 1-1 f v")

    restore(driver, b"s", b"0", dump(driver, "a"), b"REPLACE")

    told = [(event.name, event.key) for event in events(driver.changes)]
    names = [b"new", b"restore", b"overwritten", b"type_changed"]
    assert told == [(name, b"s") for name in names]


def test_randomkey_meets_every_key_and_none_that_expired(driver: Driver) -> None:
    driver.script("SET a 1\nSET b 1\nSET c 1\nDEL b\nSET d 1")

    names = {driver.show("RANDOMKEY") for _ in range(20)}

    assert names == {"a", "c", "d"}
