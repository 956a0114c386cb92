"""A last attempt comes in a reply of its own, and restarts use attempts."""

from __future__ import annotations

import pytest

from tests.support.replies import as_dict

from .jobs import TIMEOUT_MS, Jobs, numbers


def failed(count, settings="max-attempts 3", *, keys="s", lapse_ms=TIMEOUT_MS):
    """The jobs of ``s`` after two expired claims."""
    jobs = Jobs(count, keys)
    jobs.send(f"XGROUP CONFIG SET s g max-attempts 3 {settings}")
    for _ in range(2):
        assert len(jobs.read("a")) == count
        jobs.advance(lapse_ms)
    return jobs


def attempts(jobs, *wanted, key="s"):
    return [as_dict(jobs.show(f"XEXPLAIN {key} g {n}"))["attempts"] for n in wanted]


def read_both(jobs, streams):
    reply = jobs.show(f"XREADGROUP GROUP g a COUNT 2 STREAMS {streams}")
    return [(key, numbers(entries)) for key, entries in reply]


def restart(jobs, after_ms=1000):
    jobs.disconnect()
    jobs.advance(after_ms)


@pytest.mark.parametrize("options", ["", "CLAIM 1000000"])
@pytest.mark.parametrize(
    "settings", ["", "key-field n", "priority-field none", "rate '5 1000'"]
)
def test_each_last_attempt_has_a_reply_of_its_own(settings, options):
    jobs = failed(3, settings)
    jobs.send("XADD s 4 n 4\n XADD s 5 n 5")

    assert [jobs.read("b", options) for _ in range(4)] == [[1], [2], [3], [4, 5]]
    assert attempts(jobs, 1, 2, 3, 4) == [3, 3, 3, 1]


def test_it_keeps_its_turn_behind_an_urgent_job():
    jobs = failed(2, "priority-field p")
    jobs.send("XADD s 3 p 9\n XADD s 4 p 0")

    assert [jobs.read("b") for _ in range(4)] == [[3], [1], [2], [4]]


def test_a_deleted_last_attempt_makes_no_reply_empty():
    jobs = failed(3)
    jobs.send("XDEL s 1")

    assert jobs.read("b") == [2]


@pytest.mark.parametrize(
    "change",
    [
        "XGROUP CONFIG SET s g poison-isolation no",
        "CONFIG SET group-poison-isolation no",
        "XGROUP CONFIG SET s g max-attempts 0",
        "XGROUP CONFIG SET s g max-attempts 4",
    ],
)
def test_other_redeliveries_go_together_and_unmarked(change):
    jobs = failed(3)
    jobs.send(change)

    assert ["isolate" in row[2] for row in jobs.show("XPOLL s g b")] == [False] * 3


def test_a_second_attempt_is_never_single():
    jobs = Jobs(2)
    jobs.send("XGROUP CONFIG SET s g max-attempts 2")
    jobs.read("a")
    jobs.advance(TIMEOUT_MS)

    assert jobs.read("b") == [1, 2]


def test_nacked_jobs_go_together_and_one_that_was_given_back_does_not():
    jobs = failed(4, "max-attempts 4 backoff none")
    jobs.read("a")
    jobs.send("XNACK s g FAIL IDS 2 1 2")
    jobs.advance(TIMEOUT_MS)
    assert [jobs.read("b"), jobs.read("b")] == [[1, 2], [3]]

    jobs.send("XNACK s g SILENT IDS 1 3")

    (row,) = jobs.show("XPOLL s g b")
    assert (row[0], as_dict(row[2])["isolate"]) == ("3-0", 1)


def test_xclaim_and_xautoclaim_reply_in_full():
    jobs = failed(4)

    assert numbers(jobs.show("XCLAIM s g b 1000 1 2")) == [1, 2]
    assert numbers(jobs.show("XAUTOCLAIM s g b 1000 0")[1]) == [3, 4]


@pytest.mark.parametrize(("timeout_ms", "period_ms"), [(50, 30_000), (60_000, 60_000)])
def test_single_replies_end_and_begin_again_after_a_redrive(timeout_ms, period_ms):
    jobs = failed(4, f"visibility-timeout-ms {timeout_ms}", lapse_ms=100_000)
    assert jobs.read("b") == [1]
    jobs.advance(period_ms - 1)
    assert jobs.read("b") == [2]
    jobs.advance(1)
    assert ["isolate" in row[2] for row in jobs.show("XPOLL s g b")] == [True, True]

    jobs.advance(timeout_ms)
    assert jobs.show("XDLQ REDRIVE s g ALL") == 4
    for expected in [1, 2, 3, 4], [1, 2, 3, 4], [1]:
        assert jobs.read("b") == expected
        jobs.advance(timeout_ms)


@pytest.mark.parametrize(("count", "periods"), [(100, 1), (300, 2)])
def test_a_bulk_writer_soon_catches_up_after_an_outage(count, periods):
    """Its later batches fail only after the first period."""

    def catch_up_ms(isolation):
        jobs, done = Jobs(count), 0
        jobs.send(f"XGROUP CONFIG SET s g poison-isolation {isolation}")
        while done < count and jobs.now_ms < 10**6:
            batch = jobs.read("a", "COUNT 100")
            if batch and jobs.now_ms >= 120_000:
                done += jobs.show(f"XACK s g {' '.join(map(str, batch))}")
            jobs.advance(10_000)
        return jobs.now_ms

    assert catch_up_ms("yes") == catch_up_ms("no") + periods * TIMEOUT_MS


def test_the_next_poison_job_gets_a_whole_period():
    jobs = failed(1, "visibility-timeout-ms 10000")
    assert jobs.read("a") == [1]
    jobs.send("XADD s 2 n 2\n XADD s 3 n 3\n XADD s 4 n 4")

    for expected in [2, 3, 4], [2, 3, 4], [2], [3], [4]:
        assert jobs.read("a") == expected
        jobs.advance(10_000)


def test_so_does_one_after_a_period_whose_jobs_were_acknowledged_late():
    jobs = failed(2, "visibility-timeout-ms 10000")
    assert jobs.read("a") == [1]
    jobs.advance(5000)
    jobs.send("XACK s g 1 2\n XADD s 3 n 3\n XADD s 4 n 4\n XADD s 5 n 5")

    for expected in [3, 4, 5], [3, 4, 5], [3], [4], [5]:
        assert jobs.read("a") == expected
        jobs.advance(10_000)


def test_polls_bring_what_a_short_history_has_left_out():
    jobs = Jobs(2, "st")
    jobs.send("XGROUP CONFIG SET s g max-attempts 3")
    jobs.send("CONFIG SET group-visibility-timeout-ms 600000")
    read_both(jobs, "s t > >")
    for _ in range(2):
        restart(jobs, 31_000)
        history = read_both(jobs, "s t 0 0")

    assert history == [("s", [1]), ("t", [])]
    assert jobs.read("a") == []
    jobs.send("XACK s g 1")
    assert read_both(jobs, "s t > >") == [("s", [2])]
    assert read_both(jobs, "s t > >") == [("t", [1, 2])]
    assert jobs.read("a") + jobs.read("a", key="t") == []


def test_a_busy_stream_neither_joins_nor_starves_a_last_attempt():
    jobs = failed(2, keys="st")
    jobs.send("XADD t 3 n 3\n XADD s 3 n 3")

    assert [read_both(jobs, "t s > >") for _ in range(4)] == [
        [("t", [1, 2])],
        [("s", [1])],
        [("s", [2])],
        [("t", [3]), ("s", [3])],
    ]


@pytest.mark.parametrize(("mode", "beside"), [("lease", []), ("redis", [1, 2])])
def test_a_history_read_lists_every_stream(mode, beside):
    jobs = failed(2, keys="st")
    jobs.send(f"XGROUP CONFIG SET t g mode {mode}")
    jobs.read("a", key="t")

    assert read_both(jobs, "s t 0 0") == [("s", [1]), ("t", beside)]


@pytest.mark.parametrize(("timeout_ms", "interval_s"), [(5000, 5), (600_000, 30)])
def test_restarts_cost_the_first_job_one_attempt_in_an_interval(timeout_ms, interval_s):
    jobs = Jobs(2)
    jobs.send(f"XGROUP CONFIG SET s g visibility-timeout-ms {timeout_ms}")
    jobs.read("a")

    for second in range(4 * interval_s):
        restart(jobs)
        assert jobs.read("a", after=0)[0] == 1
        assert attempts(jobs, 1, 2) == [2 + second // interval_s, 2]

    for _ in range(2):
        restart(jobs)
        assert jobs.read("a", after=0) == [2]
    assert (jobs.show("XDLQ LEN s g"), attempts(jobs, 2)) == (1, [2])


def test_a_restart_costs_the_first_job_of_all_streams_that_still_exists():
    jobs = Jobs(2, "st")
    read_both(jobs, "s t > >")
    jobs.send("XDEL s 1")

    for _ in range(31):
        restart(jobs)
        read_both(jobs, "s t 0 0")

    assert attempts(jobs, 2) + attempts(jobs, 1, 2, key="t") == [3, 2, 2]


@pytest.mark.parametrize("settings", ["poison-isolation no", "mode redis"])
def test_further_restarts_can_be_free(settings):
    jobs = Jobs(2)
    jobs.send(f"XGROUP CONFIG SET s g {settings}")
    jobs.read("a")

    for _ in range(40):
        restart(jobs, 5000)
        assert jobs.read("a", after=0) == [1, 2]

    assert attempts(jobs, 1, 2) == [2, 2]


def lost(jobs, option="LOST"):
    """Poll the only job."""
    (row,) = jobs.show(f"XPOLL s g a {option}")
    claim = as_dict(row[2])
    return [claim[name] for name in ("lost-ms", "prior-reason") if name in claim]


def test_a_poll_that_asks_gets_the_latest_lost_attempts():
    jobs = Jobs(1)
    jobs.send("XGROUP CONFIG SET s g max-attempts 0 backoff none")
    assert lost(jobs, "LOST VISIBILITY 700") == []
    jobs.advance(700)
    assert lost(jobs, "VISIBILITY 200") == []
    jobs.advance(200)
    assert lost(jobs) == [[700, 200], ""]

    jobs.send("XNACK s g FAIL IDS 1 1 REASON why")
    assert lost(jobs, "LOST VISIBILITY 300") == [[], "why"]
    jobs.advance(300)
    assert lost(jobs) == [[300], "why"]

    jobs.send("XNACK s g SILENT IDS 1 1 DELAY 0 REASON waits SUSPEND")
    assert lost(jobs) == [[], "waits"]

    jobs.send("XNACK s g FAIL IDS 1 1\n XGROUP CONFIG SET s g poison-isolation no")
    assert lost(jobs) == []


@pytest.mark.parametrize(
    "options", ["", "DELAY 0 REASON Retry(counts=False) SUSPEND"], ids=["drain", "429"]
)
def test_an_interrupted_run_does_not_end_the_row_of_lost_attempts(options):
    jobs = Jobs(1)
    jobs.send("XGROUP CONFIG SET s g max-attempts 0 backoff none")
    lost(jobs)
    jobs.send("XNACK s g FAIL IDS 1 1 REASON why")
    for lasts_ms in 700, 200:
        lost(jobs, f"VISIBILITY {lasts_ms}")
        jobs.advance(lasts_ms)
        lost(jobs)
        jobs.send(f"XNACK s g SILENT IDS 1 1 {options}")

    assert lost(jobs) == [[700, 200], "why"]


@pytest.mark.parametrize("is_rejected", [False, True])
def test_attempts_before_a_redrive_are_not_reported(is_rejected):
    jobs = failed(1)
    jobs.read("a")
    if is_rejected:
        jobs.send("XNACK s g FATAL IDS 1 1 REASON why")
    jobs.advance(TIMEOUT_MS)
    assert jobs.show("XDLQ REDRIVE s g ALL") == 1
    assert lost(jobs, "LOST VISIBILITY 300") == []
    jobs.advance(300)

    assert lost(jobs) == [[300], ""]
