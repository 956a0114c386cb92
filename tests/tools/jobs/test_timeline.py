"""A job's page tells what happened to it, and says what it does not know."""

import re
from dataclasses import replace

import pytest

from felixresp.job_format import HISTORY_NAME, side_key
from felixresp.tools.queries.details import Attempt, EntryStory
from felixresp.tools.queries.steps import Step, Steps
from felixresp.tools.web.widgets.timeline import job_timeline
from tests.support.waiting import until
from tests.tools.jobs.joins import suspended_parent
from tests.tools.web.job_page import state_on, timeline_of

WAITED = "Waited for a worker"
SUSPEND = "SILENT DELAY 3600000 SUSPEND"
T = 1_700_000_000_000


class Job:
    def __init__(self, redis, reader):
        self.ask, self.redis, self.reader = redis.execute_command, redis, reader
        self.ask("XGROUP CREATE pay workers 0 MKSTREAM")
        self.ask("XGROUP", "CONFIG", "SET", "pay", "workers", "max-attempts", 0)
        self.id = redis.xadd("pay", {"task": "charge", "id": "own", "once": "<b>7"})

    def nack(self, ending, *more):
        mode, *options = ending.split()
        assert self.ask("XNACK pay workers", mode, "IDS", 1, self.id, *options, *more)

    def run(self, *endings):
        for ending in endings:
            assert self.ask("XPOLL pay workers w1")
            self.nack(ending)

    def redrive(self):
        """Do so in a later millisecond than the last delivery."""
        seconds, micros = self.redis.time()
        until(lambda: self.redis.time() > (seconds, micros + 2000))
        assert self.ask("XDLQ REDRIVE pay workers", self.id)

    def page(self):
        return self.reader.get(f"/entry?key=pay&group=workers&id={self.id}")

    def titles(self):
        return [row.partition(" w1")[0] for row in timeline_of(self.page())]


@pytest.fixture
def job(redis, reader):
    return Job(redis, reader)


def test_the_title_has_task_state_name_and_own_id(job):
    page = job.page()

    assert (page.heading, state_on(page)) == ("charge", "Waiting")
    assert "Name: <b>7 ID own" in page.text
    assert "<b>7" not in page.html
    assert job.titles() == ["Waits for a worker"]


def test_an_entry_without_a_task_or_a_time_has_its_id_and_fields(redis, reader):
    redis.xadd("events", {"type": "paid"}, "1-0")
    redis.xgroup_create("events", "billing", 0)
    redis.xreadgroup("billing", "w1", {"events": ">"})

    page = reader.get("/entry?key=events&group=billing&id=1-0")

    assert (page.heading, timeline_of(page)) == ("1-0", ["Attempt 1 w1 Running"])
    assert "Fields type paid" in page.text
    assert "Enqueued" not in page.text


def test_only_attempts_have_numbers(job):
    job.run("FAIL DELAY 0", "SILENT", "FAIL DELAY 0", SUSPEND)

    assert job.titles() == [WAITED, "Attempt 1", "Run", "Attempt 2", "Run"]


def test_attempts_that_are_no_longer_kept_are_named(job):
    job.run(*["FAIL DELAY 0"] * 18, "SILENT")

    assert job.titles() == [*(f"Attempt {n}" for n in range(4, 19)), "Run"]
    assert "Attempts 1 to 3 are not shown" in job.page().text


def test_a_death_by_hand_is_no_attempt_and_blames_no_worker(job, call):
    job.run("FAIL DELAY 0", SUSPEND)
    job.nack("FATAL")

    assert job.titles() == [WAITED, "Attempt 1", "Run"]
    for text in (job.page().text, call("explain pay workers", job.id)):
        assert "made a dead letter by hand" in text


def test_attempts_before_a_redrive_stand_apart(job):
    before = ["Before the last redrive", WAITED, "Earlier attempt", "Earlier attempt"]
    job.run("FAIL DELAY 0", "FATAL")
    job.redrive()
    assert job.titles() == before
    assert "was redriven" in job.page().text

    job.run("FATAL")

    assert job.titles() == [*before, "Since the last redrive", "Attempt 1"]
    assert "after 1 attempt since its last redrive" in job.page().text


def test_time_as_a_dead_letter_is_not_called_a_wait_for_a_worker(job):
    job.nack("FATAL FORCE")
    job.redrive()
    job.run("FATAL")

    assert job.titles() == ["Attempt 1"]


@pytest.mark.parametrize("more", [{}, {"redriven": 2}])
def test_a_record_has_its_first_wait_unless_it_was_redriven(job, redis, more):
    times = {"entry": f"{T}-0", "delivered": T + 5000, "attempts": 1}
    record = {"task": "charge", "id": "done", "steps": '["<i>a"]'} | times | more
    redis.xadd(side_key("pay", HISTORY_NAME), record, f"{T + 7000}-0")

    page = job.reader.get("/entry?key=pay&id=done")

    assert state_on(page) == "Succeeded"
    assert ("Until this delivery" in page.text) == (not more)
    assert ("redrive" in page.text) == bool(more)
    assert (
        WAITED not in page.text
    )  # A record of 0.7.0 may hide a time as a dead letter.
    assert re.search("to success.* 2 s <i>a", page.text)


def test_the_answer_has_the_last_error_and_each_whole_error_is_shown_once(job):
    for mode, error in (
        ("FAIL", "KeyError"),
        ("FAIL", "OSError"),
        ("FATAL", "OSError"),
    ):
        job.ask("XPOLL pay workers w1")
        delay = ("DELAY", 0) if mode == "FAIL" else ()
        job.nack(mode, *delay, "REASON", f"{error}: no\n  in {error.lower()}.py")

    answer, _, timeline = job.page().text.partition("Timeline")

    assert "Dead after 3 attempts" in answer
    assert "oserror.py" in answer
    assert "oserror.py" not in timeline
    assert "Attempt 1: the whole error KeyError: no in keyerror.py" in timeline


def test_a_parent_leads_to_its_dead_child_and_explains_only_a_few(redis, reader):
    id_, children = suspended_parent(redis, 30)
    redis.config_resetstat()

    page = reader.get(f"/entry?key=albums&group=workers&id={id_}")

    assert "Waiting for 28 of the 30 children" in page.text
    assert children[-1] in page.links["Show that child"]
    assert sum("Child" in row for row in timeline_of(page)) == 29
    assert redis.info("commandstats")["cmdstat_xexplain"]["calls"] == 1 + 10


def test_bars_show_only_what_is_known():
    failed = Attempt(b"w1", T + 10, 5, "fail")
    history = [replace(failed, began=T + at) for at in (10, 20, 60)]
    story = EntryStory(b"%d-0" % T, "delayed", 1, 3, 3, T + 10, history=history)
    done = Step(b"done", "step", T + 40, 0, has_ended=True)
    steps = Steps(count=2, latest=[done, replace(done, at=T + 62)])

    rows = job_timeline(story, None, steps, {}, T + 100).rows

    assert [[(a - T, b - T, hollow) for a, b, _, hollow in r.bars] for r in rows] == [
        [(0, 10, True)],
        [(10, 15, False), (15, 20, True)],
        [(20, 25, False)],  # A run that is not kept began a step after it.
        [(60, 65, False), (65, 100, True)],
        [(40, 62, False)],
        [(62, 62, False)],  # Nothing tells when the last step ended.
    ]
    assert rows[-1].lasted is None
