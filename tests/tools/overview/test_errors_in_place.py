"""Each error of a finding stands after the sentence that it belongs to."""

import re

import pytest

from tests.tools.overview.test_one_diagnosis import HOUR_MS, LONG, Stage

pytestmark = pytest.mark.slow

DEAD, RETRIED = "Declined: no funds", "OSError: bad gateway"


def keep_failing(stage, options=f"DELAY {HOUR_MS}"):
    stage.add(1)
    stage.nack("FAIL", "DELAY 0 REASON first")
    return stage.nack("FAIL", f"{options} REASON '{RETRIED}'")


def with_a_dead_letter(tools):
    stage = Stage(tools, jobs=1)
    stage.nack("FATAL", f"REASON '{DEAD}'")
    return stage


def in_order(text, *parts):
    return re.search(".{0,40}".join(map(re.escape, parts)), text) is not None


def test_a_dead_letter_and_a_failing_job_each_have_their_error(tools):
    id_ = keep_failing(with_a_dead_letter(tools))
    of_job = f"Job {id_} has been failing since", RETRIED
    overview = tools.page("/")

    for text in overview.text, tools.call("queues", 3):
        assert in_order(text, "1 dead letter in the last hour.", DEAD, *of_job)
    for text in tools.page("/queue?key=s").text, tools.call("explain s"):
        assert in_order(text, *of_job)
    assert tools.page(overview.links["Retrying jobs: s"]).entries == [id_]
    assert DEAD in tools.page(overview.links["Dead letters: s"]).text
    for line, status in ("queues", 3), ("explain s", 0):
        assert "jobs list s g --state retrying" in tools.call(line, status)


def test_the_button_leads_to_the_tab_that_has_the_job(tools):
    stage = Stage(tools, f"failing-ms 1 {LONG}", jobs=0)
    id_ = keep_failing(stage, "DELAY 0")
    assert stage.poll() == [id_]
    stage.add(1)
    stage.nack("FAIL", f"DELAY {HOUR_MS} REASON other")

    overview = tools.page("/")

    assert in_order(overview.text, f"Job {id_} has been failing since", RETRIED)
    assert tools.page(overview.links["Running jobs: s"]).entries == [id_]
    assert "Retrying jobs: s" not in overview.links


def test_a_job_whose_error_may_not_be_read_gets_no_other(tools):
    id_ = keep_failing(with_a_dead_letter(tools))
    tools.restrict("~* +@all -xexplain")

    overview = tools.page("/")

    assert in_order(overview.text, DEAD, f"Job {id_} has been failing since")
    assert RETRIED not in overview.text
    assert tools.page(overview.links["Retrying jobs: s"]).entries == [id_]


def test_a_job_whose_task_tells_its_error_has_a_button_too(tools):
    stage = with_a_dead_letter(tools)
    tools.ask("XGROUP CONFIG SET s g failing-ms 1 max-attempts 0", "XADD s * task send")
    for delay_ms in (0, 0, 0, 0, 0, HOUR_MS):
        id_ = stage.nack("FAIL", f"DELAY {delay_ms} REASON '{RETRIED}'")

    overview = tools.page("/")

    assert in_order(overview.text, DEAD, "send has been failing since", RETRIED)
    assert f"Job {id_}" not in overview.text
    assert tools.page(overview.links["Retrying jobs: s"]).entries == [id_]
