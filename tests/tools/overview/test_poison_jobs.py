"""Jobs that their worker fetches again and again, and jobs that died together."""

import pytest

from felixresp.engine.groups.stored.eviction import evict
from felixresp.tasks.errors import WorkerLost
from felixresp.worker.failures import Failure
from tests.commands.stock_workers.jobs import TIMEOUT_MS, Jobs
from tests.support.replies import as_dict
from tests.support.waiting import until

HISTORY = "XREADGROUP GROUP g a STREAMS s 0"
JITTER = "exponential 10000 2 300000 1"


def repeat(jobs, line, times):
    for _ in range(times):
        jobs.advance(10_000)
        jobs.send(line)


@pytest.mark.parametrize("fetch", [HISTORY, "XCLAIM s g a 5000 1"])
@pytest.mark.parametrize(
    "settings", ["max-attempts 0", "max-attempts 1000", "claims-follow connection"]
)
def test_a_job_that_is_fetched_again_and_again_needs_attention(fetch, settings):
    jobs = Jobs(1)
    jobs.send(f"XGROUP CONFIG SET s g {settings}")
    jobs.read("a")
    repeat(jobs, fetch, 14)
    assert jobs.row().state == "runs"

    repeat(jobs, fetch, 1)
    row = jobs.row()
    assert (row.state, row.failing_id, row.failing_deliveries) == (
        "failing",
        b"1-0",
        16,
    )

    jobs.send("XACK s g 1")
    assert jobs.row().state == "runs"


@pytest.mark.parametrize(
    ("mode", "line"),
    [
        ("lease", "XEXTEND s g 30000 IDS 1 1 CONSUMER a"),
        ("lease", "XCLAIM s g a 5000 1 JUSTID"),
        ("lease", "XCLAIM s g a 0 1"),
        ("redis", HISTORY),
    ],
)
def test_heartbeats_and_mode_redis_need_none(mode, line):
    jobs = Jobs(1)
    jobs.send(f"XGROUP CONFIG SET s g mode {mode}")
    jobs.read("a")
    repeat(jobs, HISTORY, 6)

    repeat(jobs, line, 50)
    jobs.send(HISTORY)

    assert jobs.row().state == "runs"


def last_attempts(names, apart_ms=0):
    jobs = Jobs(len(names))
    jobs.send("XGROUP CONFIG SET s g max-attempts 2")
    jobs.read("first")
    jobs.advance(TIMEOUT_MS)
    for name in names:
        jobs.read(name, "COUNT 1")
        jobs.advance(apart_ms)
    return jobs


@pytest.mark.parametrize(
    ("names", "apart_ms", "together"),
    [("aabac", 200, 3), ("abc", 0, 0), ("aa", 5000, 0)],
)
def test_jobs_die_together_on_one_worker_at_one_time(names, apart_ms, together):
    jobs = last_attempts(names, apart_ms)
    assert jobs.row().died_together == 0
    for _ in range(TIMEOUT_MS // 100):
        jobs.advance(100)

    assert (jobs.row().dead_letters, jobs.row().died_together) == (len(names), together)
    assert as_dict(jobs.show("XEXPLAIN s g 1"))["died-together"] == together
    evict(jobs.group())
    assert jobs.row().died_together == together


def test_nacked_jobs_do_not_die_together():
    jobs = last_attempts("aa")
    jobs.send("XNACK s g FAIL IDS 2 1 2")

    assert (jobs.row().dead_letters, jobs.row().died_together) == (2, 0)


@pytest.mark.parametrize(("error", "together"), [(WorkerLost, 2), (ValueError, 0)])
def test_tasks_of_a_killed_worker_die_together_on_the_next_one(error, together):
    jobs = last_attempts("aa")
    reason = Failure(error("the worker died")).reason
    jobs.show([*b"XNACK s g FATAL IDS 2 1 2 REASON".split(), reason])

    assert (jobs.row().dead_letters, jobs.row().died_together) == (2, together)


def test_no_backoff_is_advised_that_would_not_apply():
    jobs = last_attempts("aa")
    jobs.send("XGROUP CONFIG SET s g disconnect-grace-ms 100")
    jobs.disconnect()
    jobs.advance(100)
    jobs.read("b")

    assert (jobs.row().died_together, jobs.row().advised_backoff) == (2, "")


def test_the_tools_name_both_causes_of_repeated_fetches(tools):
    tools.ask(
        "XGROUP CREATE s g 0 MKSTREAM",
        "XGROUP CONFIG SET s g visibility-timeout-ms 1 claims-follow connection",
        "XADD s 1 f v",
        "XREADGROUP GROUP g a STREAMS s >",
    )
    until(lambda: tools.ask(HISTORY) and b"failing" in tools.ask("XGROUP DESCRIBE s g"))
    deliveries = tools.redis.xpending_range("s", "g", "-", "+", 1)[0]["times_delivered"]

    for text in tools.call("explain s"), tools.page("/").text:
        assert f"Job 1-0 has been delivered {deliveries} times" in text
        assert "failing, or it is a long job" in text


def test_the_tools_advise_jitter_for_jobs_that_died_together(tools):
    def texts():
        paths = (
            "/",
            "/queue?key=s",
            "/dead?key=s&group=g",
            "/entry?key=s&group=g&id=1-0",
        )
        pages = [tools.page(path).text for path in paths]
        return *pages, tools.call("explain s"), tools.call("explain s g 1-0")

    tools.ask(
        "XGROUP CREATE s g 0 MKSTREAM",
        "XGROUP CONFIG SET s g visibility-timeout-ms 1",
        "XADD s 1 f v",
        "XADD s 2 f v",
        "XCLAIM s g a 0 1-0 2-0 FORCE RETRYCOUNT 5",
    )
    until(lambda: tools.ask("XDLQ LEN s g") == 2)

    for text in texts():
        assert "2 jobs of one worker died together" in text
        assert JITTER in text
    command = f"XGROUP CONFIG SET s g lapse-backoff '{JITTER}'"
    assert command in tools.call("explain s")
    tools.ask(command)
    assert command not in tools.call("explain s")
    tools.ask("XDLQ REDRIVE s g ALL")
    assert "died together" not in tools.call("explain s")
