"""The queues and jobs that are not prefetched."""

import pytest

from felixresp.tasks.execution import Delivery, suspects
from felixresp.tasks.prefetch.count import WAITING_MAX, Prefetch
from felixresp.tasks.prefetch.limits import has_limits
from tests.support.waiting import until
from tests.tasks.worker.prefetch.conftest import SLOTS, WARM_UP
from tests.tasks.worker.prefetch.short import app, coroutine, fragile, plain

HANGING = ["hang"] * 300
LIMITS = {
    "rate": "1000000 1000",
    "key-rate": "1000000 1000",
    "max-in-flight": "100000",
    "breaker": "100 1000",
    "key-rules": "ann:0:2:0",
}


def configure(client, name, value):
    client.execute_command("XGROUP CONFIG SET default workers", name, value)


@pytest.mark.slow
def test_the_flag_turns_it_off(backlog):
    backlog.add(plain, WARM_UP + HANGING)
    backlog.start("--no-prefetch")

    assert backlog.wait_until_stuck("hang", left=len(HANGING)) == 0


@pytest.mark.slow
@pytest.mark.parametrize(("processes", "prefetches"), [(1, False), (2, True)])
def test_it_needs_a_second_slot(backlog, processes, prefetches):
    backlog.add(plain, WARM_UP + HANGING)
    # With the real clock, waiting jobs move to a second process that starts late.
    real_clock = "import time; short_jobs.time = time; short_jobs.WAIT_MAX_S = 1000"
    backlog.start(f"--processes={processes}", "--concurrency=1", before=real_clock)
    until(lambda: backlog.starts().count("hang") == processes)

    # Two processes keep no order, so the hanging jobs may have overtaken earlier ones.
    left = len(WARM_UP + HANGING) - backlog.starts().count("a")
    waiting = backlog.wait_until_stuck("hang", left, slots=processes)

    assert (waiting > 0) == prefetches


@pytest.mark.slow
@pytest.mark.parametrize("limit", LIMITS)
def test_a_limit_that_is_set_at_run_time_ends_it(backlog, client, limit):
    rest = ["gate"] * SLOTS + WARM_UP + HANGING
    backlog.add(plain, WARM_UP + rest)
    backlog.start()
    assert backlog.wait_until_stuck("gate", left=len(rest)) > 0

    configure(client, limit, LIMITS[limit])
    backlog.open_gate()

    assert backlog.wait_until_stuck("hang", left=len(HANGING)) == 0


@pytest.mark.slow
def test_a_paused_key_is_no_limit(backlog):
    backlog.add(plain, WARM_UP + HANGING)
    app.key("default", "ann").pause()
    backlog.start()

    assert backlog.wait_until_stuck("hang", left=len(HANGING)) > 0


@pytest.mark.slow
def test_a_declared_task_with_few_attempts_excludes_its_queue(backlog):
    backlog.add(plain.using(queue="fragile"), WARM_UP + HANGING)
    backlog.start()

    assert backlog.wait_until_stuck("hang", len(HANGING), stream="fragile") == 0


@pytest.mark.slow
def test_jobs_with_few_attempts_do_not_wait_in_another_queue(backlog):
    backlog.add(plain, WARM_UP)
    backlog.add(fragile.using(queue="default"), HANGING)
    backlog.start()

    backlog.wait_until_stuck("hang", left=len(HANGING))
    until(lambda: len(backlog.held()) == SLOTS)


@pytest.mark.slow
def test_jobs_that_were_lost_with_a_worker_do_not_wait(backlog, client):
    backlog.add(plain, WARM_UP + HANGING)
    client.execute_command("XPOLL default workers killed VISIBILITY 1")
    backlog.start()

    assert backlog.wait_until_stuck("hang", left=len(HANGING)) == 0


@pytest.mark.slow
def test_the_first_job_of_a_declared_task_may_wait(backlog):
    backlog.add(plain, WARM_UP)
    backlog.add(coroutine, HANGING)
    nacks = backlog.nacks()
    backlog.start("--queues=default")

    assert backlog.wait_until_stuck("hang", left=len(HANGING)) > 0
    assert backlog.nacks() == nacks


@pytest.mark.slow
def test_a_job_of_an_unknown_task_is_not_prefetched_again_and_again(backlog, client):
    backlog.add(plain, WARM_UP)
    client.xadd("default", {"task": "unknown"})
    backlog.add(plain, WARM_UP)
    nacks = backlog.nacks()
    backlog.start("--queues=default")

    until(lambda: client.xlen("default") == 1)

    assert backlog.nacks() - nacks <= 4 * WAITING_MAX


def job(task="t", attempt=1, **more):
    return Delivery("q", "q", "1-0", {"task": task}, attempt, "receipt", "", **more)


def after_jobs(held_s, count=100, max_attempts=5):
    prefetch = Prefetch(count_max=50, max_attempts_of={"t": max_attempts}.get)
    for _ in range(count):
        prefetch.note_end(held_s)
    return prefetch


@pytest.mark.parametrize(
    ("held_s", "delivery", "count"),
    [
        (0.001, job(), 50),
        (0.015, job(), 25),
        (0.021, job(), 0),
        (0.001, job(attempt=4), 50),
        (0.001, job(attempt=5), 0),
        (0.001, job(attempt=2, lost_ms=[5]), 0),
        (0.001, job(attempt=2, prior_reason=suspects.WAITS), 0),
        (0.001, job("unknown"), 0),
    ],
)
def test_the_count_follows_the_jobs(held_s, delivery, count):
    prefetch = after_jobs(held_s)

    prefetch.note_poll([job(), delivery], count=2, waiting=1, is_limited=False)

    assert prefetch.count == count


def test_only_a_backlog_with_known_limits_is_prefetched():
    counts = []

    for count, is_limited in (2, False), (1, None), (1, True):
        prefetch = after_jobs(0.001)
        prefetch.note_poll([job()], count, waiting=0, is_limited=is_limited)
        counts.append((prefetch.count, prefetch.needs_limits))

    assert counts == [(0, False), (0, True), (0, False)]


@pytest.mark.parametrize(("waiting", "count"), [(14, 15), (0, 0)])
def test_no_more_is_prefetched_than_the_stream_had(waiting, count):
    prefetch = after_jobs(0.001)
    prefetch.note_poll([job()], count=1, waiting=0, is_limited=False)

    prefetch.note_poll([job()], count=50, waiting=waiting, is_limited=False)
    prefetch.note_end(held_s=0)

    assert prefetch.count == count


def test_limits_that_cannot_be_read_cheaply_count_as_limits():
    none = ["rate", "none", "key-rate", "none", "breaker", "none"]
    none += ["max-in-flight", "2147483647", "key-rules"]

    assert not has_limits([*none, "ann:-1:0:0 bob:-1:0:0"])
    assert has_limits([*none, "ann:-1:0:0 " * 2000])
    assert has_limits(PermissionError("NOPERM"))
