"""The examples of guides/streams.md do what the page says."""

from __future__ import annotations

import threading
from types import SimpleNamespace

import pytest

from tests.docs.support.clocked_client import ClockedClient, comes_after, typed
from tests.docs.support.commands import parse
from tests.docs.support.pages import NO_SERVER, Page
from tests.support.replies import as_dict
from tests.support.server_process import ServerProcess, free_port
from tests.support.waiting import WAIT_S, until
from tests.worker.running import program

PAGE = Page("guides/streams.md")
BATCH = "Visibility timeout and batch size"
HOUR_MS = 3_600_000


@pytest.fixture
def r(clock):
    clock.driver.script("XGROUP CREATE jobs workers 0 MKSTREAM\nXADD jobs 1 file a")
    return ClockedClient(clock)


@pytest.fixture
def worker(r):
    names = {"__name__": "worker"}
    PAGE.run("Write a worker", names, NO_SERVER)
    names["r"] = r
    return names


def fail_until_dead(clock, worker):
    """Return the delays between the attempts at job 1, which lacks the field ``to``."""
    delays = []
    for _ in range(100):
        PAGE.run(BATCH, worker, NO_SERVER)
        job = as_dict(clock.driver.show("XEXPLAIN jobs workers 1"))
        if job["state"] == "dead":
            break
        delays.append(max(job["until"] - clock.driver.now_ms, 0))
        clock.advance(delays[-1])
    assert job["last-reason"] == "KeyError('to')"
    return delays


def test_a_job_that_raises_is_dead_after_seven_seconds(clock, worker):
    assert fail_until_dead(clock, worker) == [0, 1000, 2000, 4000]


def test_twenty_attempts_span_about_ten_hours(clock, worker):
    clock.driver.script(typed(PAGE, "Keep retrying through an outage"))

    delays = fail_until_dead(clock, worker)

    assert len(delays) == 19
    assert 4000 <= delays[0] <= 5000
    assert 8 * HOUR_MS < sum(delays) < 10.5 * HOUR_MS


@pytest.mark.parametrize("dies", [False, True])
@pytest.mark.parametrize(
    ("heading", "timeout_ms"),
    [
        ("", 30_000),
        ("Raise the visibility timeout", 600_000),
        ("Hold claims while the worker is connected", HOUR_MS),
    ],
)
def test_how_long_a_worker_keeps_its_job(clock, r, heading, timeout_ms, dies):
    clock.driver.script(heading and typed(PAGE, heading))
    r.take("alice")
    if dies:
        clock.advance(5000)
        r.die()

    assert comes_after(clock, 10_000 if dies else timeout_ms) == ["1-0"]


def test_the_flags_set_the_same_timeouts():
    settings = parse(*PAGE.blocks("sh"))

    assert settings.group_visibility_timeout_ms == 600_000
    assert settings.group_disconnect_grace_ms == 10_000


def test_heartbeats_keep_a_job_until_they_end(clock, r, worker):
    granted, enough = [], threading.Event()

    def send_later(*words):
        clock.advance(interval_s * 1000)
        granted.extend(r.execute_command(*words))
        if len(granted) == 10:
            enough.set()

    PAGE.run("Send heartbeats", worker, NO_SERVER)
    interval_s, worker["HEARTBEAT_S"] = worker["HEARTBEAT_S"], 0.001
    worker["r"] = SimpleNamespace(execute_command=send_later)
    worker["videos"] = SimpleNamespace(encode=lambda _: enough.wait(WAIT_S))

    worker["work"](*r.take(worker["NAME"]), {"file": "a"})
    r.die()

    assert granted[:10] == [30_000] * 10
    assert comes_after(clock, 30_000) == ["1-0"]


def test_three_jobs_of_twenty_seconds_run_once(clock, r, worker):
    clock.driver.script("XADD jobs 2 file b\nXADD jobs 3 file c")
    stolen = []
    worker["work"] = lambda *_: stolen.append(comes_after(clock, 20_000))

    PAGE.run(BATCH, worker, NO_SERVER)

    assert stolen == [[], [], []]
    assert r.xpending_range("jobs", "workers", "-", "+", 3) == []


def test_history_is_trimmed_only_once_it_is_finished(clock, r):
    stream = clock.driver.keyspace.stream(0, b"jobs")
    for number in range(2, 11_000):
        stream.append(number << 64, [b"file", b"a"])

    clock.driver.script(typed(PAGE, "Keep recent history"))
    assert r.xlen("jobs") == 11_000
    r.xgroup_setid("jobs", "workers", "$")
    clock.driver.script(typed(PAGE, "Keep recent history"))
    assert 10_000 <= r.xlen("jobs") < 10_500


@pytest.mark.slow
def test_the_worker_outlasts_a_restart_and_ends_on_sigterm(tmp_path):
    names = {"__name__": "producer"}
    with (
        ServerProcess.start(tmp_path, port=free_port()) as server,
        program(PAGE.source(server.url, "Write a worker")) as process,
    ):
        PAGE.run("Write a worker", names, server.url)
        until(lambda: names["r"].exists("jobs"))
        server.terminate()
        with ServerProcess.start(tmp_path, port=server.port), names["r"] as r:
            r.execute_command(typed(PAGE, "Retention"))
            r.xadd("jobs", {"to": "ann"})
            until(lambda: r.xlen("jobs") == 0)
            process.terminate()
            assert process.communicate(timeout=WAIT_S)[0] == "sent to ann\n"
            assert process.returncode == 0

            r.xadd("jobs", {"to": "bob"})
            PAGE.run("What to set for your client", names, server.url)
            names["r"].close()
            [(_, [(_, fields)])] = names["reply"]
            assert fields == {b"to": b"bob"}
