"""The system clock is corrected, and the server restarts: times keep their meaning."""

from __future__ import annotations

import time

import pytest

from felixresp.clock import SystemClock
from felixresp.config import Settings
from felixresp.storage.local.store import JournalStore
from tests.server.running import RunningServer
from tests.support import quotas
from tests.support.snapshots import copy_directory
from tests.support.wire import named

pytestmark = pytest.mark.slow(everywhere=True)

MINUTE_MS, HOUR_MS = 60_000, 3_600_000
CLAIM_MS, BACKOFF_MS = 20 * MINUTE_MS, 3 * HOUR_MS
RESENT = "XADD", "once", "IDMP", "producer", "1", "*", "f", "v"


def start(directory, wrong_hours=0):
    clock = SystemClock(wall_ns=lambda: time.time_ns() + wrong_hours * HOUR_MS * 10**6)
    store = JournalStore(directory, Settings(journal_segment_bytes=2**20))
    return RunningServer(store, clock, enable_debug_command="yes")


def correct(running):
    running.server.clock.wall_ns = time.time_ns
    running.look(lambda server: server.read_clocks())


def crash_copy(running, directory):
    """What a crash would leave now."""
    with running.stopped():
        copy_directory(directory / "stopped", directory / "crashed")


def work(client):
    """Leave 1-0 running, 2-0 retrying and 3-0 dead."""
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    settings = "durable-claims", "yes", "visibility-timeout-ms", CLAIM_MS
    client.call("XGROUP", "CONFIG", "SET", "s", "g", *settings)
    for number in (1, 2, 3):
        client.call("XADD", "s", f"{number}-0", "f", "v")
    client.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
    client.call("XNACK", "s", "g", "FAIL", "IDS", 1, "2-0", "DELAY", BACKOFF_MS)
    client.call("XNACK", "s", "g", "FATAL", "IDS", 1, "3-0")


def expect_deadlines(client, key="s"):
    now_ms = int(client.call("TIME")[0]) * 1000
    expected = {"2-0": BACKOFF_MS} | ({"1-0": CLAIM_MS} if key == "s" else {})
    for id_, length_ms in expected.items():
        until_ms = named(client.call("XEXPLAIN", key, "g", id_))["until"]
        assert until_ms - now_ms == pytest.approx(length_ms, abs=5 * MINUTE_MS), id_


@pytest.mark.parametrize("hours", [-2, 2])
@pytest.mark.parametrize("end", ["crash", "save and crash", "reload and stop"])
def test_what_followed_the_correction_keeps_its_time(tmp_path, hours, end):
    with start(tmp_path / "stopped", hours) as running:
        correct(running)
        client = running.connect()
        work(client)
        client.call("COPY", "s", "copy")
        client.call("XGROUP", "CREATE", "once", "g", "0", "MKSTREAM")
        client.call("XCFGSET", "once", "IDMP-DURATION", 3600)
        client.call(*RESENT)
        if "save" in end:
            client.call("SAVE")
        if "reload" in end:
            client.call("DEBUG", "RELOAD")
        expect_deadlines(client)
        crash_copy(running, tmp_path)

    with start(tmp_path / ("crashed" if "crash" in end else "stopped")) as running:
        client = running.connect()
        expect_deadlines(client)
        expect_deadlines(client, "copy")
        now_ms = int(client.call("TIME")[0]) * 1000
        stream = running.look(lambda server: server.dataset.keyspace.get(0, b"s"))
        once = running.look(lambda server: server.dataset.keyspace.get(0, b"once"))
        group = stream.groups[b"g"]
        (letter,) = group.dead_letters.listed.values()
        (tracked,) = once.producers.history().tracked
        for past_ms in (
            letter.dead_ms,
            tracked.since_ms,
            group.consumers[b"c"].seen_ms,
        ):
            assert past_ms == pytest.approx(now_ms, abs=5 * MINUTE_MS)


@pytest.mark.parametrize("hours", [-2, 2])
@pytest.mark.parametrize("end", ["stopped", "crashed"])
def test_what_was_stored_before_the_correction_is_stored_again(tmp_path, hours, end):
    """After a crash the journal tells, as it does for a standby."""
    with start(tmp_path / "stopped", hours) as running:
        client = running.connect()
        work(client)
        client.call("SAVE")
        correct(running)
        client.call("SET", "committed", 1)
        crash_copy(running, tmp_path)

    with start(tmp_path / end) as running:
        expect_deadlines(running.connect())


@pytest.mark.parametrize("end", ["stopped", "crashed"])
def test_a_clock_set_back_while_the_server_is_down_prolongs_nothing(tmp_path, end):
    with start(tmp_path / "stopped", 2) as running:
        work(running.connect())
        crash_copy(running, tmp_path)

    with start(tmp_path / end) as running:
        expect_deadlines(running.connect())


@pytest.mark.parametrize("hours", [-48, 48])
@pytest.mark.parametrize("end", ["stopped", "crashed"])
@pytest.mark.parametrize(("down_hours", "left"), [(23, 2), (25, 5)])
def test_a_daily_quota_lasts_a_day(tmp_path, hours, end, down_hours, left):
    with start(tmp_path / "stopped", hours) as running:
        quotas.create(running.port)
        quotas.work(running.port, 2)
        running.connect().call("SAVE")
        correct(running)
        quotas.work(running.port, 1)
        crash_copy(running, tmp_path)

    with start(tmp_path / end, down_hours) as running:
        assert quotas.work(running.port) == [left, left]
