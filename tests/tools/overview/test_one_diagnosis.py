"""XDOCTOR, the command line and the dashboard show one diagnosis."""

from __future__ import annotations

import json
import re
import shlex

import pytest

from felixresp.diagnosis.findings import findings
from felixresp.diagnosis.queues import read_queues
from felixresp.diagnosis.states import LABELS, STATES
from felixresp.job_format import WORKER_DIED
from felixresp.tasks.execution.suspects import WAITS
from tests.support.server_process import ServerProcess

pytestmark = pytest.mark.slow

MINUTE_MS, HOUR_MS = 60_000, 3_600_000
LONG = f"visibility-timeout-ms {10 * HOUR_MS}"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """Its own, as these tests move its clock."""
    directory = tmp_path_factory.mktemp("data")
    with ServerProcess.start(directory, "--durability", "none") as process:
        yield process


class Stage:
    def __init__(self, tools, settings="", jobs=3, key="s", group="g", fields="k a"):
        self.ask, self.key, self.place = tools.ask, key, f"{key} {group}"
        self.ask(f"XGROUP CREATE {self.place} 0 MKSTREAM")
        self.ask(f"XGROUP CONFIG SET {self.place} backoff none {settings}")
        self.fields = fields
        self.add(jobs)

    def add(self, jobs):
        for _ in range(jobs):
            self.ask(f"XADD {self.key} * {self.fields}")

    def poll(self, count=1):
        jobs = self.ask(f"XPOLL {self.place} w COUNT {count}")
        return [job[0].decode() for job in jobs or ()]

    def ack(self, count=1):
        self.ask(f"XACK {self.place} {' '.join(self.poll(count))}")

    def nack(self, mode, options="", count=1):
        ids = self.poll(count)
        self.ask(f"XNACK {self.place} {mode} IDS {len(ids)} {' '.join(ids)} {options}")
        return ids[0]

    def wait(self, ms):
        self.ask(f"DEBUG ADVANCE {ms}")


def task_queue(tools, settings="", jobs=3):
    stage = Stage(tools, f"max-attempts 0 {settings}", 0, group="workers")
    tools.ask("XCFGSET s DUE-FIELD run_after UNIQUE-FIELD unique")
    stage.fields = "task send args []"
    stage.add(jobs)
    return stage


def doctor(tools, *names):
    return [line.decode() for line in tools.ask(" ".join(("XDOCTOR", *names)))]


def headlines(tools, status=0):
    first = tools.call("queues", status)
    return [
        re.split(r" \d\d:\d\d:\d\d UTC", first)[0],
        doctor(tools)[0],
        tools.page("/").heading,
    ]


def details(tools):
    """What each face says of the queue s."""
    return (
        " ".join(doctor(tools, "s")),
        tools.call("explain s"),
        tools.page("/queue?key=s").text,
    )


def full(tools):
    Stage(tools, "max-dead-letters 1").nack("FATAL")


def stuck(tools):
    stage = Stage(tools, "max-acked-ahead-ranges 1", 5)
    stage.poll()
    stage.ack()


def breaker(tools):
    Stage(tools, f"breaker '1 {HOUR_MS}'").nack("FAIL")


def unread(tools):
    Stage(tools).wait(2 * MINUTE_MS)


def nogroup(tools):
    tools.ask("XADD s * task send")


def overdue(tools):
    stage = Stage(tools, LONG)
    stage.poll()
    stage.wait(HOUR_MS)


def late(tools):
    stage = Stage(tools, f"late-ms {MINUTE_MS} max-in-flight 1 {LONG}")
    stage.poll()
    stage.wait(2 * MINUTE_MS)


def behind(tools):
    stage = Stage(tools)
    for _ in range(14):
        stage.add(4)
        stage.ack()
        stage.wait(MINUTE_MS // 2)


def cap(tools):
    Stage(tools, "max-in-flight 2").poll(2)


def abandoned(tools):
    stage = Stage(tools, "mode redis")
    tools.ask("XREADGROUP GROUP g w STREAMS s >")
    tools.ask("RESET")  # This detaches the consumer, as a disconnect does.
    stage.wait(HOUR_MS)


def overfull(tools):
    Stage(tools, "max-dead-letters 1 dead-letters-full keep").nack("FATAL", count=2)


def dying(tools):
    stage = Stage(tools, "max-attempts 2")
    for _ in range(2):
        stage.poll(3)
        stage.wait(MINUTE_MS)


def failing(tools):
    stage = Stage(tools, jobs=1)
    stage.nack("FAIL")
    stage.nack("FAIL", f"DELAY {HOUR_MS}")
    stage.ask("XGROUP CONFIG SET s g max-in-flight 1")
    stage.wait(1000)


def paused(tools):
    Stage(tools).ask("XGROUP PAUSE s g")


def runs(tools):
    stage = Stage(tools, f"rate '1 {3 * HOUR_MS}'")
    stage.ack()
    stage.wait(HOUR_MS)


def timeless(text):
    """Times go on between two requests."""
    return (
        re.sub(r"\d[\d:.,-]*( (d|h|min|s)\b)?", "#", text)
        .replace("# #", "#")
        .replace("'", "")
    )


@pytest.mark.parametrize("state", [state for state in STATES if state != "idle"])
def test_each_state_has_the_same_sentence_and_remedies_everywhere(tools, state):
    globals()[state](tools)
    (found,) = findings(read_queues(tools.ask("XOVERVIEW WORST 1 BYQUEUE SLOW")))
    assert found.badge.label == LABELS[state]

    said = [timeless(text) for text in details(tools)]
    overviews = " ".join(doctor(tools)), tools.page("/").text
    if state == "failing":  # Its page has a tab for that.
        said.pop()

    for text in (*said, *map(timeless, overviews)):
        assert found.badge.label in text
        for sentence in timeless(found.sentence).split(". "):
            assert sentence.removesuffix(".") in text
    for purpose, words in (*found.remedies, *found.advice):
        command = " ".join(w if isinstance(w, str) else w.decode() for w in words)
        for text in said:
            assert timeless(purpose) in text
            assert timeless(command) in text


def test_no_tool_says_that_a_dead_worker_runs_its_jobs(tools):
    abandoned(tools)
    id_ = tools.ask("XPENDING s g")["min"].decode()
    job_page = tools.page(f"/entry?key=s&group=g&id={id_}").text

    assert all("needs attention" in line for line in headlines(tools, 3))
    assert "(3 abandoned, 0 workers)" in doctor(tools, "s")[0]
    for text in (*details(tools), tools.call(f"explain s g {id_}"), job_page):
        assert "is not connected" in text
        assert not re.search("running on w|w has been running", text, re.IGNORECASE)


def test_a_limit_that_the_state_hides_is_named_and_can_be_raised(tools):
    late(tools)

    for text in details(tools):
        assert "have reached max-in-flight" in text
        assert "max-in-flight 2" in text


def test_a_backlog_is_not_healthy_and_its_queue_is_named(tools):
    Stage(tools, jobs=0, key="calm")
    stage = Stage(tools, jobs=200)
    for _ in range(20):
        stage.wait(2 * MINUTE_MS)
        stage.ack()

    assert headlines(tools) == ["2 queues, with a job waiting for 40 min"] * 3
    for text in (tools.call("queues"), " ".join(doctor(tools)), tools.page("/").text):
        assert re.search(r"At the present rate, the backlog takes [56] h", text)
    assert tools.metrics()["first_wait_seconds"] == pytest.approx(2400, rel=0.1)
    assert tools.metrics()["group_first_wait_seconds g s"] >= 2400
    found = json.loads(tools.call("queues --json"))
    assert (found["states"]["look"], found["by_queue"]["worst"]) == (0, [])


def test_the_longest_first_wait_of_all_partitions_counts(tools):
    for number in range(4):
        stage = Stage(tools, f"rate '1 {5 * HOUR_MS}'", key=f"s:{{{number}}}")
        stage.ack()
        stage.wait(5 * MINUTE_MS)

    assert headlines(tools) == ["1 queue, with a job waiting for 20 min"] * 3


def test_a_rate_that_is_too_low_is_not_healthy(tools):
    runs(tools)

    assert headlines(tools) == ["1 queue, with a job waiting for 1 h"] * 3
    for text in details(tools):
        assert "raise the group's rate" in text


def test_a_rate_that_the_workers_do_not_reach_is_not_blamed(tools):
    stage = Stage(tools, "rate '1000 1000'", jobs=30)
    for _ in range(20):
        stage.wait(MINUTE_MS - 5000)
        stage.ack()

    for text in details(tools):
        assert "Start more workers" in text


def test_a_first_job_within_its_limits_is_no_forgotten_xack(tools):
    stage = Stage(tools, f"{LONG} overdue-ms {2 * HOUR_MS}", jobs=1)
    stage.poll()
    stage.wait(HOUR_MS)

    assert "XACK" not in " ".join(details(tools))


@pytest.mark.parametrize(
    ("settings", "headline"),
    [
        ("", "1 queue, with a job running for 1 h"),
        (f"overdue-ms {2 * HOUR_MS}", "1 queue is healthy"),
        ("mode redis", "1 queue is healthy"),
    ],
)
def test_a_hanging_job_is_not_healthy_although_none_waits(tools, settings, headline):
    stage = Stage(tools, f"{LONG} {settings}", jobs=1)
    tools.ask("XREADGROUP GROUP g w STREAMS s >")
    stage.wait(HOUR_MS)

    assert headlines(tools) == [headline] * 3
    assert tools.metrics()["first_wait_seconds"] == 0
    assert tools.metrics()["streams runs"] == 1


def test_tasks_that_may_fail_need_no_attention(tools):
    stage = task_queue(tools, jobs=40)
    stage.nack("FAIL", f"DELAY {HOUR_MS} REASON down", count=40)
    assert "Failing since" in tools.call("queues", 3)

    tools.ask("XGROUP CONFIG SET s workers failing-ms 0")

    assert headlines(tools) == ["1 queue, with 40 retrying jobs"] * 3
    for text in (tools.call("queues"), tools.page("/").text, doctor(tools, "s")[0]):
        assert "failing" not in text.lower()


def test_xdoctor_offers_no_raw_change_of_a_tasks_job(tools):
    stage = task_queue(tools)
    stage.nack("FATAL")
    stage.nack("FAIL", f"DELAY {HOUR_MS}", count=2)

    said = " ".join(doctor(tools, "s"))

    assert "felixresp dead redrive" in said
    assert not re.search("REDRIVE|DISCARD|DEADLETTER", said)


@pytest.mark.parametrize("settings", ["", "mode redis"])
def test_a_forgotten_xack_is_named_until_a_job_is_acknowledged(tools, settings):
    stage = Stage(tools, settings)
    tools.ask("XREADGROUP GROUP g w COUNT 2 STREAMS s >")
    assert "XACK" not in " ".join(details(tools))

    stage.wait(20 * MINUTE_MS)
    assert all("forgotten XACK" in text for text in details(tools))

    tools.ask("XREADGROUP GROUP g w NOACK STREAMS s >")
    assert "XACK" not in " ".join(details(tools))


def test_a_worker_that_is_connected_may_be_busy_elsewhere(tools):
    stage = Stage(tools)
    stage.ack()
    stage.wait(2 * MINUTE_MS)

    for text in details(tools):
        assert "1 worker is connected, and may be busy with other queues" in text


@pytest.mark.parametrize(
    ("ending", "named", "unnamed"),
    [
        ("FAIL", "behind a retrying job of their key", "Each key gets"),
        ("", "Each key gets 1 per 1 h", "behind a"),
    ],
)
def test_a_key_waits_for_a_retry_or_for_its_rate(tools, ending, named, unnamed):
    stage = Stage(tools, f"key-field k key-rate '1 {HOUR_MS}'")
    stage.nack(ending, f"DELAY {HOUR_MS}") if ending else stage.ack()

    for text in (*details(tools), tools.call("queues")):
        assert named in text
        assert unnamed not in text


def test_jobs_that_run_one_by_one_are_released_and_not_retried(tools):
    stage = task_queue(tools, jobs=40)
    stage.poll(40)
    stage.wait(MINUTE_MS)
    id_ = stage.nack("SILENT", f"DELAY {HOUR_MS} REASON '{WAITS}'", count=40)
    assert WAITS.startswith(WORKER_DIED)

    said = tools.call("queues", 3), tools.call("tasks", 3), tools.page("/").text
    said += tools.page("/tasks").text, tools.page("/tasks?key=s&task=send").text
    for text in (*details(tools), *said, tools.call(f"explain s {id_}")):
        assert "poison-isolation no" in text
        assert not re.search("Retry (it |them )?now|XJOB RUN|felixresp jobs run", text)

    (line,) = [line for line in doctor(tools, "s") if "poison-isolation" in line]
    tools.ask(line.partition(": ")[2])
    assert "Retry now" in tools.call("tasks", 3)


def test_explain_numbers_attempts_as_the_page_does(tools):
    stage = Stage(tools, jobs=1)
    stage.nack("FATAL", "REASON before")
    tools.ask("XDLQ REDRIVE s g ALL")
    for mode in ("FAIL", "SILENT", "FAIL", "SILENT"):
        id_ = stage.nack(mode)

    rows = re.findall(r"(\S) w \d\d:", tools.call(f"explain s g {id_}"))
    page = tools.page(f"/entry?key=s&group=g&id={id_}").text

    assert rows == ["-", "1", "-", "2", "-"]
    assert re.findall(r"Attempt (\d)", page) == ["1", "2"]


def test_expiring_streams_are_one_line_for_people_and_rows_for_programs(tools):
    Stage(tools, jobs=0).ask("EXPIRE s 9999")
    for number in range(30):
        tools.ask(
            f"XADD rq:results:{number} * type 1", f"EXPIRE rq:results:{number} 9999"
        )

    assert headlines(tools) == ["1 queue is healthy"] * 3
    for text in (
        tools.call("queues --all"),
        " ".join(doctor(tools)),
        tools.page("/").text,
    ):
        assert "30 streams with an expiry and no group" in text
        assert "rq:results" not in text
    found = json.loads(tools.call("queues --json --all"))
    assert len(found["rows"]) == len(found["by_queue"]["rows"]) == 31
    assert tools.metrics()["streams idle"] == 31
    assert "rq:results:7" in tools.call("queues --all --match '*'")
    assert "rq:results:7" in tools.page("/?q=results:7").text


def test_an_expiring_task_queue_without_a_group_stays(tools):
    tools.ask("XADD s * task send", "EXPIRE s 9999")

    assert headlines(tools, 3) == ["1 queue needs attention"] * 3


def test_state_takes_every_state_that_is_shown(tools):
    stage = Stage(tools, jobs=1, key="twice")
    (id_,) = stage.poll()
    tools.ask("RPUSH rq:queue:list" + " job" * 10)
    stage.wait(2 * MINUTE_MS)
    tools.ask("XPOLL twice g other", f"XACK twice g {id_}", f"XACK twice g {id_}")
    for key in ("part:{0}", "part:{1}", "whole"):
        Stage(tools, key=key)
    tools.ask("XGROUP PAUSE part:{0} g", "XGROUP PAUSE whole g", "XADD log * f v")
    Stage(tools, jobs=20, key="retries").nack("FAIL", f"DELAY {HOUR_MS}", count=20)
    Stage(tools, key="letters").nack("FATAL")

    def listed(state):
        found = json.loads(tools.call(f"queues --json --state {shlex.quote(state)}", 3))
        return {
            row["key"] for row in found["by_queue"]["rows"] + found["lists"]["rows"]
        }

    assert listed("Jobs run twice") == {"twice"}
    assert listed("Jobs failing") == listed("failing") == {"twice", "retries"}
    assert listed("Partly paused") == {"part"}
    assert listed("Not consumed") == {"rq:queue:list"}
    assert listed("Dead letters") == {"letters"}
    assert listed("No group") == {"log"}
    assert listed("Late") == set()
