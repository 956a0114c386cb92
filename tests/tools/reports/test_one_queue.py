"""``queues``, ``workers`` and ``cron`` take a queue's name."""

import json

import pytest

KEYS = "mailbox", "mail:{0}", "mail:{1}", "m*"


@pytest.fixture(autouse=True)
def queues(redis):
    """Each stream has a schedule, an idle worker, and a job that ``w`` is running."""
    ask = redis.execute_command
    for key in KEYS:
        ask("XGROUP CREATE", key, "g", 0, "MKSTREAM")
        ask("XCRON", "SET", key, "daily", "@yearly", "FIELDS", "task", "t")
        redis.xadd(key, {"task": "t"})
        ask("XPOLL", key, "g", "w")
        ask("XPOLL", key, "g", f"idle in {key}")


def rows(text):
    return [json.loads(line) for line in text.splitlines()]


@pytest.mark.parametrize(
    ("name", "keys"),
    [("mail", ["mail:{0}", "mail:{1}"]), ("mail:{1}", ["mail:{1}"]), ("m*", ["m*"])],
)
def test_a_name_selects_its_queue_and_no_other(call, name, keys):
    (overview,) = rows(call(f"queues {name} --json"))
    busy, *idle = rows(call(f"workers {name} --json --jobs 2"))

    assert [row["key"] for row in overview["rows"]] == keys
    assert [row["key"] for row in overview["by_queue"]["rows"]] == [name]
    assert overview["in_work"] == overview["states"]["runs"] == len(keys)
    assert [job["key"] for job in busy["jobs"]] == keys
    assert [one["name"] for one in idle] == [f"idle in {key}" for key in keys]
    assert f"running on 1 of {len(keys) + 1} workers" in call(f"workers {name}")
    for command in ("cron", "cron list"):
        assert [row["key"] for row in rows(call(f"{command} {name} --json"))] == keys


@pytest.mark.parametrize("command", ["queues", "workers", "cron"])
def test_a_url_is_no_name_and_an_unknown_name_is_an_error(call, server, command):
    assert "mailbox" in call(f"{command} {server.url}")
    assert "mailbox" not in call(f"{command} {server.url} mail")
    assert "there is no queue mial" in call(f"{command} mial", status=1)


def test_a_queue_with_nothing_to_report(call, redis):
    redis.xadd("quiet", {"a": 1})
    redis.lpush("celery", 1, 2)

    assert "No workers" in call("workers quiet")
    assert "No cron schedules in quiet." in call("cron quiet")
    assert "1 list, with 2 jobs" in call("queues celery")
    assert "celery is a list" in call("workers celery", status=1)
