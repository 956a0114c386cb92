"""A suspended entry waits to be woken, and is no retry anywhere."""

import pytest

from felixresp.commands.groups.xjob import scan as xjob_scan
from tests.commands.driver import Driver
from tests.simulation.scheduling.node import Node
from tests.support import fork_server
from tests.support.replies import as_dict
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

HOUR_MS = 3_600_000
SUSPEND = f"DELAY {HOUR_MS} REASON waits SUSPEND"


@pytest.fixture
def driver():
    """Entry 1-0 is running."""
    driver = Driver()
    driver.script("""
        XGROUP CREATE s g 0 MKSTREAM
        XADD s 1-0 k a
        XPOLL s g ann
    """)
    return driver


def suspend(driver, *ids):
    ids = ids or ("1-0",)
    request = f"XNACK s g SILENT IDS {len(ids)} {' '.join(ids)} {SUSPEND}"
    assert driver.show(request) == len(ids)


def wait(driver, ms):
    driver.now_ms += ms
    driver.pass_time(ms)
    driver.keyspace.run_due_timers(driver.now_ms)


def job(driver, key="s"):
    return as_dict(driver.show(f"XJOB GET {key} g 1-0"))


def scanned(driver, state, options=""):
    cursor, rows = driver.show(f"XJOB SCAN s g {state} 0 {options}")
    assert cursor == "0"
    return [as_dict(row)["id"] for row in rows]


def polled(driver):
    return {row[0]: as_dict(row[2]) for row in driver.show("XPOLL s g ann COUNT 10")}


def status(driver):
    (row,) = as_dict(driver.show("XOVERVIEW"))["rows"]
    return as_dict(as_dict(row)["groups"][0])


def test_it_is_a_state_of_its_own(driver):
    driver.script("""
        XADD s 2-0 k b
        XPOLL s g ann
        XNACK s g SILENT IDS 1 2-0 DELAY 500 REASON waits
    """)
    suspend(driver)

    found = job(driver)
    assert (found["state"], found["reason"]) == ("suspended", "waits")
    assert (found["attempts"], found["until"]) == (0, driver.wall_ms + HOUR_MS)
    assert scanned(driver, "SUSPENDED", "TEXT ait") == ["1-0"]
    assert scanned(driver, "RETRYING") == ["2-0"]
    assert scanned(driver, "RUNNING") == scanned(driver, "WAITING") == []
    assert as_dict(driver.show("XEXPLAIN s g 1-0"))["state"] == "suspended"
    counts = as_dict(driver.show("XGROUP DESCRIBE s g"))
    names = "suspended", "delayed", "claimed", "in-flight", "lag", "backlog"
    assert [counts[name] for name in names] == [1, 1, 0, 1, 0, 2]
    names = "suspended", "delayed", "in-work", "waiting"
    assert [status(driver)[name] for name in names] == [1, 1, 0, 0]


@pytest.mark.parametrize(
    "words", ["FAIL IDS 1 1-0 DELAY 5", "FATAL IDS 1 1-0", "SILENT IDS 1 1-0"]
)
def test_it_needs_silent_and_a_delay(driver, words):
    error = driver.error(f"XNACK s g {words} SUSPEND")

    assert error == "ERR SUSPEND needs SILENT and a DELAY"
    assert job(driver)["state"] == "running"


def test_mode_redis_does_not_know_it(driver):
    driver.script("XGROUP CONFIG SET s g mode redis")

    assert "Unrecognized" in driver.error("XNACK s g SILENT IDS 1 1-0 SUSPEND")


def test_waking_is_neither_logged_nor_a_retry_and_keeps_the_last_failure(driver):
    traceback = b"Boom\n" + b"x" * 2000
    driver.run([*b"XNACK s g FAIL IDS 1 1-0 DELAY 0 REASON".split(), traceback])
    polled(driver)
    for _ in range(20):  # More than a history holds.
        suspend(driver)
        assert polled(driver) == {}
        assert driver.show("XGROUP RETRIES s g") == []
        assert driver.show("XJOB RUN s g 1-0") == "1-0"
        meta = polled(driver)["1-0"]
        assert (meta["attempts"], meta["last-reason"]) == (2, traceback.decode())

    assert driver.server.actions == []
    assert driver.keyspace.ledger.counts["entries_retried"] == 1


def test_it_wakes_when_its_delay_ends(driver):
    suspend(driver)
    wait(driver, HOUR_MS - 1)
    assert polled(driver) == {}
    wait(driver, 1)

    meta = polled(driver)["1-0"]
    assert (meta["attempts"], meta["last-reason"]) == (1, "")


def test_a_redriven_entry_waits_too(driver):
    driver.script("XNACK s g FATAL IDS 1 1-0\nXDLQ REDRIVE s g 1-0\nXPOLL s g ann")
    suspend(driver)

    assert job(driver)["state"] == "suspended"


def test_it_can_be_cancelled(driver):
    suspend(driver)

    assert driver.show("XJOB CANCEL s g 1-0") == 1
    assert status(driver)["suspended"] == 0


def test_it_keeps_its_key_even_from_a_higher_priority(driver):
    driver.script("XGROUP CONFIG SET s g key-field k priority-field p")
    suspend(driver)
    driver.script("XADD s 2-0 k a p 9")

    assert polled(driver) == {}
    driver.script("XJOB RUN s g 1-0")
    assert list(polled(driver)) == ["1-0"]


def test_it_counts_for_no_limit_of_the_group(driver):
    driver.script("XGROUP CONFIG SET s g max-in-flight 1 max-acked-ahead-ranges 2")
    driver.run([*b"XGROUP CONFIG SET s g breaker".split(), b"1 1000"])
    driver.script("XADD s 1-1 k a")
    suspend(driver)
    polled(driver)
    suspend(driver, "1-1")

    for id_ in ("2-0", "3-0", "4-0", "5-0"):
        driver.script(f"XADD s {id_} k a")
        assert list(polled(driver)) == [id_]
        driver.script(f"XACK s g {id_}")


def test_only_the_first_suspension_closes_the_breaker(driver):
    driver.run([*b"XGROUP CONFIG SET s g breaker".split(), b"1 1000"])
    for is_open in (False, True):
        driver.script("XNACK s g FAIL IDS 1 1-0 DELAY 0")
        wait(driver, 1000)
        assert list(polled(driver)) == ["1-0"]
        suspend(driver)
        driver.script("XJOB RUN s g 1-0")

        assert bool(polled(driver)) != is_open


def test_a_group_with_only_suspended_entries_is_idle_whatever_failed_before(driver):
    driver.script("XNACK s g FAIL IDS 1 1-0 DELAY 0\nXPOLL s g ann\n" * 2)
    suspend(driver)
    wait(driver, HOUR_MS // 2)

    found = status(driver)
    assert (found["state"], found["oldest"], found["failing-id"]) == ("idle", 0, None)


def test_many_hide_no_other_job_and_are_not_looked_at(driver, monkeypatch):
    ids = [f"{number}-0" for number in range(1, 1204)]
    driver.script("\n".join(f"XADD s {id_} k a" for id_ in ids[1:]))
    driver.script("XPOLL s g ann COUNT 1000\n" * 2)
    suspend(driver, *ids[:1201])
    driver.script("""
        XNACK s g FAIL IDS 1 1203-0 DELAY 0
        XPOLL s g ann
        XNACK s g FAIL IDS 1 1203-0 DELAY 600000
    """)
    looks, job_state = [], xjob_scan.job_state
    monkeypatch.setattr(
        xjob_scan, "job_state", lambda *args: looks.append(1) or job_state(*args)
    )

    assert scanned(driver, "RUNNING") == ["1202-0"]
    assert scanned(driver, "RETRYING") == ["1203-0"]
    assert len(looks) < 10
    assert status(driver)["failing-id"] == "1203-0"


def test_finished_entries_behind_it_are_deleted(driver):
    driver.script("XCFGSET s RETENTION QUEUE")
    suspend(driver)
    driver.script("XADD s 2-0 k a\nXPOLL s g ann\nXACK s g 2-0")
    wait(driver, 1000)

    assert [row[0] for row in driver.show("XRANGE s - +")] == ["1-0"]


def test_it_survives_a_crash_a_checkpoint_and_a_dump(tmp_path):
    node = Node(tmp_path, 100)
    node.call("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    node.call("XADD", "s", "1-0", "k", "a")
    node.call("XPOLL", "s", "g", "ann")
    node.call("XNACK", "s", "g", "SILENT", "IDS", 1, "1-0", *SUSPEND.split())
    before = job(node)

    for interrupt in (node.crash, node.restart):
        interrupt()
        assert job(node) == before
    node.run([b"RESTORE", b"t", b"0", node.run("DUMP s")])
    assert job(node, "t") == before
    assert before["state"] == "suspended"
    node.harness.close()


@pytest.mark.slow
def test_it_survives_a_backup(tmp_path):
    file, restored = str(tmp_path / "backup"), tmp_path / "new"
    with ServerProcess.start(tmp_path / "old") as server, Wire(server.port) as wire:
        wire.call("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
        wire.call("XADD", "s", "1-0", "k", "a")
        wire.call(*f"XNACK s g SILENT IDS 1 1-0 FORCE {SUSPEND}".split())
        assert fork_server.run("backup", server.url, file).returncode == 0

    assert fork_server.run("restore", file, str(restored)).returncode == 0
    with ServerProcess.start(restored) as server, Wire(server.port) as wire:
        found = as_dict(wire.call("XJOB", "GET", "s", "g", "1-0"))
    assert (found[b"state"], found[b"reason"]) == (b"suspended", b"waits")
