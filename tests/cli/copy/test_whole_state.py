"""DUMP, ``backup`` and ``move`` keep schedules, lanes, collections and scripts."""

from __future__ import annotations

import pytest

from felixresp.cli import main
from felixresp.storage.checkpoint.backup_file import write_chunks
from tests.commands.collections.lists.stored import Stored
from tests.storage.harness import JournalHarness, small
from tests.storage.postgresql.harness import PostgresHarness
from tests.support.postgresql import ALONE

pytestmark = pytest.mark.slow(everywhere=True)

ALLOW = f"--store-allow={ALONE[0]}"
LIBRARY = "#!lua name=shop\nredis.register_function('seven', function() return 7 end)"
FAR_MS = 4 * 10**12
LARGE = range(700)  # A collection of this size has deltas or chunks.
SCHEDULING = """
XGROUP CREATE jobs workers 0 MKSTREAM
XGROUP CONFIG SET jobs workers key-field key priority-field rank max-age-ms 86400000
XCFGSET jobs DUE-FIELD due UNIQUE-FIELD name RETENTION ACKED MAX-BACKLOG 99
XADD jobs * key a name 1
XADD jobs * key a name 2
XADD jobs * key b name 3 rank 5
XADD jobs * name 4 due +90000000
XREADGROUP GROUP workers alice NOACK COUNT 1 STREAMS jobs >
"""
READS = (
    ("XCFGGET", "jobs"),
    ("XSCHEDULE", "LIST", "jobs"),
    ("XCRON", "LIST", "jobs"),
    ("XGROUP", "CONFIG", "GET", "jobs", "workers"),
    ("XINFO", "GROUPS", "jobs"),
    ("XRANGE", "jobs", "-", "+"),
    *(
        request
        for size in ("small", "large")
        for request in (
            ("LRANGE", f"{size} list", 0, -1),
            ("SORT", f"{size} set"),
            ("ZRANGE", f"{size} zset", 0, -1, "WITHSCORES"),
            ("HMGET", f"{size} hash", *LARGE),
            ("HPEXPIRETIME", f"{size} hash", "FIELDS", len(LARGE), *LARGE),
        )
    ),
)
SCRIPT_READS = (
    ("SCRIPT", "LIST"),
    ("FUNCTION", "LIST", "WITHCODE"),
    ("FCALL", "seven", 0),
)


def ask(driver, *words):
    reply = driver.call(*words)
    assert not reply.startswith(b"-"), (words, reply)
    return reply


def fill(driver):
    """Part of the state is in checkpoints, and part only in the journal."""
    for line in SCHEDULING.strip().splitlines():
        ask(driver, *line.split())
    ask(
        driver,
        "XCRON",
        "SET",
        "jobs",
        "n",
        "0 3 * * *",
        "TZ",
        "Asia/Tokyo",
        "FIELDS",
        "a",
        1,
    )
    ask(
        driver,
        "XGROUP",
        "CONFIG",
        "SET",
        "jobs",
        "workers",
        "rate",
        "9 99",
        "breaker",
        "3 50",
    )
    ask(driver, "SCRIPT", "LOAD", "return 1")
    ask(driver, "FUNCTION", "LOAD", LIBRARY)
    for size, numbers in (("small", range(5)), ("large", LARGE)):
        doubled = [word for number in numbers for word in (number, number)]
        ask(driver, "RPUSH", f"{size} list", *numbers)
        ask(driver, "SADD", f"{size} set", *numbers)
        ask(driver, "HSET", f"{size} hash", *doubled)
        ask(driver, "ZADD", f"{size} zset", *doubled)
        for member in (1, 2):
            driver.chill()
            ask(driver, "LREM", f"{size} list", 1, len(numbers) // 2 + member)
            ask(driver, "SREM", f"{size} set", member)
            ask(driver, "ZINCRBY", f"{size} zset", 0.5, member)
            ask(
                driver,
                "HPEXPIREAT",
                f"{size} hash",
                FAR_MS + member,
                "FIELDS",
                1,
                member,
            )
    assert driver.chunks(b"large list")


def read(driver, requests=READS + SCRIPT_READS):
    return [ask(driver, *request) for request in requests]


def check_jobs(driver):
    """The unique values absorb, and exactly the passed-over entries are delivered."""
    for name in (2, 4):
        ask(driver, "XADD", "jobs", "*", "name", name)
    assert ask(driver, "XLEN", "jobs") == b":3\r\n"
    polled = ask(
        driver,
        *["XREADGROUP", "GROUP", "workers", "bob", "NOACK", "STREAMS", "jobs", ">"],
    )
    names = [name for name in "123" if f"name\r\n$1\r\n{name}".encode() in polled]
    assert names == ["1", "2"]


@pytest.fixture
def harness(tmp_path):
    harness = JournalHarness(tmp_path / "first", small())
    harness.open()
    yield harness
    harness.close()


def test_dump_and_restore_keep_every_key(harness):
    driver = Stored(harness)
    fill(driver)
    before = read(driver, READS)

    for key in list(harness.keyspace.databases[0]):
        payload = ask(driver, "DUMP", key).partition(b"\r\n")[2][:-2]
        ask(driver, "RESTORE", key, 0, payload, "REPLACE")

    assert read(driver, READS) == before
    check_jobs(driver)


@pytest.mark.parametrize("tool", ["restore", "move"])
@pytest.mark.slow
def test_all_state_goes_to_postgresql_and_back(tool, harness, database, tmp_path):
    driver = Stored(harness)
    fill(driver)
    before = read(driver)
    # Their replies never leave, so the elements stay unconfirmed.
    ask(driver, "BLPOP", "large list", 0)
    ask(driver, "BZPOPMIN", "small zset", 0)
    assert len(harness.keyspace.ledger.unconfirmed_pops.values()) == 2

    origin = harness.directory
    if tool == "restore":
        driver.chill()
        origin = tmp_path / "backup"
        with harness.store.image.reader() as reader:
            origin.write_bytes(b"".join(write_chunks(reader)))
    else:
        harness.store.close()
    assert main([tool, str(origin), database, ALLOW]) == 0
    back = JournalHarness(tmp_path / "back", small())
    assert main(["move", database, str(back.directory), ALLOW]) == 0

    for each in (PostgresHarness(database, small()), back):
        each.open()
        each.resume()
        there = Stored(each)
        assert read(there) == before
        check_jobs(there)
        each.finish()
        each.close()


@pytest.mark.parametrize(
    "requests",
    [[("FUNCTION", "LOAD", LIBRARY)], [("RPUSH", "list", 1), ("BLPOP", "list", 0)]],
    ids=["library", "transit"],
)
def test_a_store_without_keys_can_have_data(requests, harness, tmp_path, capsys):
    read(Stored(harness), requests)
    harness.store.close()
    words = ["move", str(harness.directory), str(tmp_path / "new")]

    assert main(words) == 0
    assert main(words) == 1
    assert "has data already" in capsys.readouterr().err
