"""The tools say which task fails, since when and why, and lead to its jobs."""

import json
import re

import pytest

from tests.support.waiting import until

pytestmark = pytest.mark.slow(everywhere=True)

NAME = "<b>send</b>"
SINCE = r"Failing since (\d{4}-\d\d-\d\d )?\d\d:\d\d"


def run(tools, key, name, *nack):
    """Deliver a job, and end it."""
    ask = tools.redis.execute_command
    id_ = ask("XADD", key, "*", "task", name)
    ask("XPOLL", key, "workers", "ann")
    if nack:
        ask("XNACK", key, "workers", nack[0], "IDS", 1, id_, *nack[1:])
        # Failures of two partitions in one millisecond have no order.
        seconds, micros = tools.redis.time()
        until(
            lambda: tools.redis.time() > divmod(seconds * 10**6 + micros + 2000, 10**6)
        )
    else:
        ask("XACK", key, "workers", id_)
    return id_.decode()


@pytest.fixture
def ids(tools):
    """Of two partitions: retrying jobs, then dead letters; the last of each is of
    another task."""
    keys = "mail:{0}", "mail:{1}"
    for key in keys:
        tools.ask(f"XGROUP CREATE {key} workers 0 MKSTREAM")
        for _ in range(5):
            run(tools, key, "bill")
    jobs = (keys[0], NAME), (keys[1], NAME), (keys[0], "bill")
    return [
        run(tools, key, name, *end, "REASON", f"OSError: <i>no</i> host {at}")
        for end in (("FAIL", "DELAY", 600_000), ("FATAL",))
        for at, (key, name) in enumerate(jobs)
    ]


@pytest.mark.parametrize("path", ["/tasks", "/tasks?key=mail"])
@pytest.mark.usefixtures("ids")
def test_a_page_names_the_failing_task(tools, path):
    page = tools.page(path)

    said = (
        rf"{NAME} in mail {SINCE} 4 of 4 attempts failed, [^.]+\. (.*?) Retrying jobs"
    )
    assert re.search(said, page.text)[2] == "OSError: <i>no</i> host 1"
    assert page.text.count("attempts failed") == 1
    assert "<i>" not in page.html
    assert "<b>send" not in page.html


@pytest.mark.usefixtures("ids")
def test_the_front_page_says_a_failure_once(tools):
    page = tools.page("/")

    task = f"{NAME} has been {SINCE.lower()}"
    said = f"3 dead letters in the last hour.* {task}: OSError: <i>"
    assert re.search(said, page.text)
    assert (page.text.count("OSError"), page.text.count(NAME)) == (1, 1)
    assert "4 of 4 attempts failed" in tools.page(page.links[NAME]).text


def test_one_click_leads_to_its_retrying_jobs_and_dead_letters(tools, ids):
    page = tools.page("/tasks")

    for label, own in (("Retrying jobs", ids[:2]), ("Dead letters", ids[3:5])):
        jobs = tools.page(page.links[label]).html
        listed = re.findall(r'type="checkbox" name="\w+" value="(\d+-\d+)', jobs)
        assert sorted(listed) == sorted(own)
    own_page = tools.page(page.links[NAME])
    assert re.search(r"The last error, at \S+ OSError: <i>no</i> host 1", own_page.text)
    assert own_page.links["Dead letters"] == page.links["Dead letters"]


@pytest.mark.usefixtures("ids")
def test_a_task_s_page_says_when_the_last_error_is_not_the_usual_one(tools):
    path = tools.page("/tasks").links[NAME]
    assert "another reason" not in tools.page(path).text

    run(tools, "mail:{0}", NAME, "FATAL", "REASON", "KeyError: rare")

    said = "KeyError: rare Most failures .*had another reason: OSError"
    assert re.search(said, tools.page(path).text)


@pytest.mark.usefixtures("ids")
def test_a_task_s_page_has_the_figures_of_each_group(tools):
    tools.ask("XGROUP CREATE mail:{0} audit 0", "XPOLL mail:{0} audit bob COUNT 3")
    for row in tools.redis.xpending_range("mail:{0}", "audit", "-", "+", 3):
        tools.redis.xack("mail:{0}", "audit", row["message_id"])

    text = tools.page("/tasks?key=mail&task=bill").text

    figures = re.findall(
        r"\u203a (\w+).*?Succeeded (\d+) Failed attempts (\d+) Dead", text
    )
    assert figures == [("workers", "10", "2"), ("audit", "3", "0")]


@pytest.mark.usefixtures("ids")
def test_the_table_is_sorted_by_a_column(tools):
    page = tools.page("/tasks")
    by_done = tools.page(page.links["Succeeded"]).text

    assert page.heading == "1 task is failing"
    assert page.text.rindex(NAME) < page.text.index("bill in mail 10 2 1")
    assert by_done.rindex(NAME) > by_done.index("bill in mail")


@pytest.mark.usefixtures("ids")
def test_the_command_line_says_the_same(tools):
    text = tools.call("tasks", 3)
    found = json.loads(tools.call("tasks mail --sort done --count 1 --json", 3))

    assert re.search(rf"{SINCE}: {NAME} in mail 4 of 4 attempts failed", text)
    assert f"felixresp jobs run mail workers --task '{NAME}'" in text
    assert f"felixresp dead redrive mail workers --task '{NAME}'" in text
    assert "bill mail 10 2 1" in text
    ((row,), matching) = found["rows"], found["matching"]
    assert (row["task"], row["done"], row["outage"], matching) == ("bill", 10, None, 2)
    assert "No task is failing" in tools.call("tasks --task bill")
    assert "--count must be" in tools.call("tasks --count 0", 1)


@pytest.mark.usefixtures("ids")
def test_queues_and_explain_name_the_failing_task(tools):
    tools.ask("XGROUP CREATE mail:{0} audit $")

    for text in (tools.call("queues", 3), tools.call("explain mail workers")):
        assert re.search(rf"{SINCE}: {NAME} in mail 4 of 4 .* OSError", text)
    (row,) = json.loads(tools.call("queues --json", 3))["failing_tasks"]
    assert row["task"] == NAME
    assert row["run_p50"] <= row["run_p99"]
    assert NAME not in tools.call("queues --match other --json")
    assert NAME not in tools.call("explain mail audit")


def test_failing_tasks_are_the_headline_while_no_queue_needs_attention(tools):
    tools.ask("XGROUP CREATE mail workers 0 MKSTREAM")
    for name in "abcd" * 4:
        id_ = run(tools, "mail", name, "FAIL", "DELAY", 600_000)
        tools.ask(f"XJOB CANCEL mail workers {id_}")
    text = tools.call("queues")

    assert tools.page("/").heading == "4 tasks are failing"
    assert text.startswith("4 tasks are failing")
    assert "and 1 more: felixresp tasks" in text


def test_without_tasks_it_says_how_they_are_counted(tools):
    assert "its field task" in tools.page("/tasks").text
    assert "No task has run" in tools.call("tasks nothing")


@pytest.mark.usefixtures("ids")
def test_a_user_without_xtasks_keeps_the_other_pages(tools):
    tools.restrict("~* +@all -xtasks")

    assert "Failing since" not in tools.page("/").text
    assert "Failing since" not in tools.page("/queue?key=mail").text
    assert "Failing since" not in tools.call("queues", 3) + tools.call("explain mail")
    assert tools.reader.get("/tasks").status == 403
    assert "xtasks" in tools.call("tasks", 1)


@pytest.mark.usefixtures("ids")
def test_without_statistics_it_leads_to_the_jobs_that_failed_before(tools):
    for key in ("mail:{0}", "mail:{1}"):  # Like a restart, this keeps only the jobs.
        tools.redis.restore(key, 0, tools.redis.dump(key), replace=True)
    page, text = tools.page("/tasks?key=mail"), tools.call("tasks mail")

    for said in (page.text, text):
        assert re.search(
            r"No task has run in mail since the last start.* since \d", said
        )
    assert "Retrying 3" in tools.page(page.links["the queue"]).text
    assert "retrying or dead: felixresp explain mail" in text

    run(tools, "mail:{0}", "bill")

    assert "felixresp queues --sort retrying" in tools.call("tasks")
    assert "sort=retrying" in tools.page("/tasks").links["the queues"]
