"""``--burst``: the worker exits when it has run out of jobs, and not before."""

from __future__ import annotations

import signal
from datetime import timedelta
from types import SimpleNamespace

import pytest

from felixresp.tasks.worker import Options, burst, run
from tests.support.children import has_ended
from tests.support.server_process import ServerProcess, free_port
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker import sample
from tests.tasks.worker.conftest import SAMPLE

SHORT = "import felixresp.tasks.worker.burst as b; b.EMPTY_S = 0.1"
SHOP = """
from pathlib import Path
from felixresp.tasks import Retry
from tests.tasks.worker.sample import _began, app

@app.task(name="ask")
def ask() -> None:
    has_waited = Path("asked").exists()
    _began("asked")
    if not has_waited:
        raise Retry(1, counts=False)
"""
LENGTHENS = """
from felixresp.tasks.worker import burst, starvation
burst.EMPTY_S = 2
starvation.MinimumDelays.note_run = lambda _, job, one, held: setattr(one, "delay_s", 7)
"""


def ends_at(monkeypatch, poll, outbox=lambda _: None, delay=None):
    """Return the second at which a burst of the streams a and b ends, within 30."""
    one = burst.Burst()
    for now in range(30):
        clock = SimpleNamespace(monotonic=lambda: now)  # noqa: B023
        monkeypatch.setattr(burst, "time", clock)
        if delay and now == 0:
            one.note_delay(*delay)
        for stream in "ab":
            if answer := poll(stream, now):
                is_empty, errors = answer
                one.note_poll(stream, is_empty=is_empty, errors=errors)
        if one.has_ended("ab", outbox(now)):
            return now
    return None


@pytest.mark.parametrize(
    ("poll", "end"),
    [
        pytest.param(lambda *_: (True, 0), 5, id="empty"),
        pytest.param(lambda s, now: ((s, now) != ("b", 4), 0), 10, id="a job"),
        pytest.param(lambda s, _: (s == "a", 0), None, id="refused polls"),
        pytest.param(
            lambda s, now: (s == "a" or now < 3) and (True, 0), None, id="no reply"
        ),
        pytest.param(
            lambda _, now: not 2 < now < 10 and (True, now >= 10), 16, id="an outage"
        ),
    ],
)
def test_each_stream_must_be_empty_for_five_seconds(monkeypatch, poll, end):
    assert ends_at(monkeypatch, poll) == end


@pytest.mark.parametrize(
    ("outbox", "end"),
    [
        pytest.param(lambda now: now, 5, id="empty"),
        pytest.param(lambda now: min(now, 3), None, id="rows stay"),
        pytest.param(lambda now: now if now >= 20 else -float("inf"), 25, id="late"),
    ],
)
def test_the_outbox_must_be_empty_too(monkeypatch, outbox, end):
    assert ends_at(monkeypatch, lambda *_: (True, 0), outbox) == end


@pytest.mark.parametrize(
    ("asked_s", "given_s", "end"), [(1, 1, 8), (1, 12, 18), (10, 20, 8)]
)
def test_a_short_delay_that_the_worker_lengthens_is_waited_for(
    monkeypatch, asked_s, given_s, end
):
    def poll(_stream, now):
        return now != 2, 0  # Another job does not cut the wait short.

    assert ends_at(monkeypatch, poll, delay=(asked_s, given_s)) == end


@pytest.mark.slow
def test_a_burst_finishes_a_job_whose_delay_it_has_lengthened(start, client, tmp_path):
    (tmp_path / "shop.py").write_text(SHOP)
    client.xadd("default", {"task": "ask"})

    worker = start("--burst", "--queues=default", app="shop", before=LENGTHENS)

    assert worker.process.wait(WAIT_S) == 0
    assert len(worker.pids("asked")) == 2


@pytest.mark.slow
def test_a_burst_runs_what_is_due_and_leaves_the_rest(start, server, client, tmp_path):
    sample.app.url = server.url
    long, parent = sample.wait_for.enqueue("end"), sample.total.enqueue(3)
    later = sample.add.using(run_after=timedelta(hours=1)).enqueue(1, 2)
    worker = start("--burst", before=SHORT)
    assert parent.result(WAIT_S) == 6

    def polls():
        return client.info("commandstats")["cmdstat_xpoll"]["calls"]

    enough = polls() + 20
    until(lambda: polls() > enough)
    assert "has ended" not in worker.log
    (tmp_path / "end").touch()

    assert worker.process.wait(WAIT_S) == 0
    assert long.result(0) == 1
    assert later.state() == "scheduled"


@pytest.mark.slow
def test_a_burst_waits_for_a_server_that_is_down(start, tmp_path):
    port = free_port()
    with ServerProcess.start(tmp_path / "data", port=port) as server:
        sample.app.url = server.url
        job = sample.add.enqueue(1, 2)
    count = "import felixresp.worker.client as c; "
    count += "c.Client._log_outage = lambda *_: c.warn('down')\n"
    worker = start("--burst", "--queues=default", url=server.url, before=count + SHORT)
    until(lambda: worker.log.count("down") > 4)

    with ServerProcess.start(tmp_path / "data", port=port):
        assert worker.process.wait(WAIT_S) == 0
        assert job.result(0) == 3


NOW_MS = 10**12
OWN = {"name": "me", "until": 0, "last-poll": NOW_MS, "connected": 1}


POD = "pod-0123abcd"


@pytest.mark.parametrize(
    ("name", "connected", "left_s", "verdicts"),
    [
        pytest.param(POD, 1, [22, 21, 30], "doubt doubt alive", id="alive"),
        pytest.param(POD, 1, [None, 30, 29], "alive alive alive", id="a new job"),
        pytest.param(POD, 0, [25, 24, 23], "dead dead dead", id="killed"),
        pytest.param(POD, 1, range(30, 16, -1), "doubt " * 13 + "dead", id="frozen"),
        pytest.param(POD, 0, [21, 30, 29], "dead alive alive", id="after an outage"),
        pytest.param("other", 1, [5, 4, 3], "alive alive alive", id="another client"),
        pytest.param("other", 0, [5, 4, 3], "dead dead dead", id="one that is gone"),
        pytest.param("other", 0, [3600], "alive", id="a long claim"),
    ],
)
def test_a_burst_tells_dead_workers_from_live_ones(name, connected, left_s, verdicts):
    """The burst looks once a second, and the claim has so many seconds left."""
    holders, seen = burst.ClaimHolders("default"), []
    for second, left in enumerate(left_s):
        now_ms = NOW_MS + second * 1000
        until_ms = now_ms + left * 1000 if left else 0
        holder = {"name": name, "until": until_ms, "connected": connected}

        holders.update([OWN | holder, OWN | {"last-poll": now_ms}])

        unless_dead = "doubt" if holders.awaits_heartbeat else "alive"
        seen.append("dead" if holders.any_dead else unless_dead)

    assert seen == verdicts.split()


@pytest.mark.slow
def test_a_burst_waits_for_a_frozen_worker_that_stays_connected(start, server):
    sample.app.url = server.url
    sample.wait_for.enqueue("end")
    frozen = start("--queues=default")
    frozen.pids("end.began")
    frozen.process.send_signal(signal.SIGSTOP)

    impatient = f"{SHORT}; b._UNRENEWED_MS = 25_000"
    worker = start("--burst", "--queues=default", before=impatient)

    until(lambda: "the burst" in worker.log)
    assert "the burst waits for the claims of worker" in worker.log


@pytest.mark.slow
def test_a_burst_runs_the_jobs_of_a_killed_worker(start, server, tmp_path):
    sample.app.url = server.url
    job = sample.wait_for.enqueue("end")
    short_claims = "import felixresp.tasks.worker.claims as c; c.CLAIM_MS = 8000"
    killed = start("--queues=default", before=short_claims)
    killed.pids("end.began")
    killed.process.kill()
    until(lambda: has_ended(killed.pids("end.began")[0]))
    (tmp_path / "end").touch()

    worker = start("--burst", "--queues=default", before=SHORT)

    assert worker.process.wait(WAIT_S) == 0
    assert job.result(0) == 2


@pytest.mark.slow
def test_a_burst_leaves_the_jobs_of_a_live_worker(start, server):
    sample.app.url = server.url
    job = sample.wait_for.enqueue("end")
    start("--queues=default").pids("end.began")

    worker = start("--burst", "--queues=default", before=SHORT)

    assert worker.process.wait(WAIT_S) == 0
    assert job.state() == "running"


def test_a_burst_cannot_reload():
    with pytest.raises(SystemExit, match="only one of them"):
        run(Options(SAMPLE, burst=True, reload=True))
