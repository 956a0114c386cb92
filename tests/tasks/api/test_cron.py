"""The options of a cron schedule, and the time at which a job was due."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from threading import Event

import pytest
from redis import ResponseError

from felixresp.tasks import App, TaskContext, current_job
from felixresp.tasks.execution import Delivery, Run
from tests.support.replies import as_dict
from tests.support.waiting import until
from tests.tasks.runs import settle

EACH_SECOND, YEARLY = "* * * * * *", "0 3 1 1 *"


def nothing(): ...


def schedules(app, stream="default"):
    listed = map(as_dict, app.server.call("XCRON", "LIST", stream))
    return [one | {"fields": as_dict(one["fields"])} for one in listed]


def poll(app, stream="default", block=20_000):
    words = ("BLOCK", block) if block else ()
    reply = app.server.call("XPOLL", stream, "workers", "w", "COUNT", 9, *words)
    return [
        Run(app, Delivery.read("default", stream, one), Event()) for one in reply or ()
    ]


def let_times_pass(app, count):
    for _ in range(count):
        last = schedules(app)[0]["next"]
        until(lambda last=last: schedules(app)[0]["next"] > last)


def test_runs_neither_overlap_nor_pile_up_while_one_runs_or_is_retried(app, client):
    times = []

    @app.cron(EACH_SECOND, key="sync", unique="sync", backoff=2)
    def sync():
        times.append(current_job().due_at)
        assert len(times) > 1

    app.set_up("default")
    (first,) = poll(app)
    let_times_pass(app, 2)
    assert (poll(app, block=0), client.xlen("default")) == ([], 2)

    settle(first, first.call())  # It fails, and waits for its retry.
    (retry,) = poll(app)
    assert (retry.delivery.attempt, client.xlen("default")) == (2, 2)
    settle(retry, retry.call())
    (second,) = poll(app)
    second.call()
    assert times[0] == times[1] < times[2]
    assert {(time.microsecond, time.tzinfo) for time in times} == {(0, UTC)}


DECLARATIONS = {
    "alone": lambda app, **own: app.cron(YEARLY, name="t", **own)(nothing),
    "above": lambda app, **own: app.cron(YEARLY, **own)(app.task(name="t")(nothing)),
    "using": lambda app, **own: app.cron(YEARLY)(
        app.task(name="t")(nothing).using(**own)
    ),
}


@pytest.mark.parametrize("how", DECLARATIONS)
@pytest.mark.parametrize(
    "options",
    [
        {"key": "a"},
        {"unique": "b"},
        {"key": "a", "unique": "b"},
        {"unique": "b", "unique_per": "task"},
    ],
    ids=str,
)
def test_a_schedule_has_the_fields_and_partition_of_such_a_job(how, options):
    app = App()
    DECLARATIONS[how](app, **options)
    app.configure_queue("default", partitions=16)
    queue = app.queue("default")
    job = app.tasks["t"].using(**options).prepare().message

    (cron,) = queue.crons
    assert cron.stream(queue) == queue.stream_for(job) != queue.streams[0]
    command = cron.command("s")
    fields = as_dict(command[command.index("FIELDS") + 1 :])
    assert (fields.get("key", ""), fields.get("unique", "")) == (job.key, job.unique)


def test_the_queue_and_priority_of_using_count(app):
    app.configure_queue("mail")
    app.cron(YEARLY)(app.task(name="t")(nothing).using(queue="mail", priority=-3))
    app.set_up("mail")

    assert [one["fields"] for one in schedules(app, "mail")] == [
        {"task": "t", "priority": "-3"}
    ]


@pytest.mark.parametrize("when", [timedelta(hours=1), datetime(1970, 1, 2, tzinfo=UTC)])
def test_run_after_is_refused(when):
    with pytest.raises(ValueError, match="drop run_after of t"):
        DECLARATIONS["using"](App(), run_after=when)


def test_true_is_a_value_for_each_task():
    app = App()
    for name in "a", "b":
        app.cron(YEARLY, name=name, key=False, unique=True)(nothing)

    found = [(cron.key, cron.unique) for cron in app.queue("default").crons]
    assert found == [("", "@task:1:a:a"), ("", "@task:1:b:b")]


@pytest.mark.parametrize(("per", "values"), [(None, 2), ("task", 2), ("queue", 1)])
def test_schedules_share_a_unique_value_only_on_request(per, values):
    app = App()
    for name in "ab":
        app.cron(YEARLY, name=name, unique="u", unique_per=per)(nothing)

    assert len({cron.unique for cron in app.queue("default").crons}) == values


@pytest.mark.parametrize(
    ("per", "label", "id_prefix"),
    [
        (None, "a", "ee6187e4accc-"),
        ("queue", "a", "ee6187e4accc-"),
        ("task", "@task:1:t:a", "de7595be14c0-"),
    ],
)
@pytest.mark.parametrize("priority", [0, 50])
def test_siblings_keep_the_names_that_0_10_has_stored(per, label, id_prefix, priority):
    app = App()
    task = app.task(name="t")(nothing).using(priority=priority)
    for unique in "ab":
        app.cron(YEARLY, unique=unique, unique_per=per)(task)

    first, _ = app.queue("default").crons
    assert first.name == f"task:t {YEARLY} UTC '' '{label}'"
    assert (first.id_prefix, first.priority) == (id_prefix, priority)
    assert first.unique == ("a" if per == "queue" else "@task:1:t:a")


@pytest.mark.parametrize("options", [{}, {"key": "a", "unique": "b"}])
def test_a_schedule_keeps_its_name_and_so_its_next_time(app, options):
    name = f"task:t {YEARLY} UTC"
    app.server.call("XCRON", "SET", "default", name, YEARLY, "FIELDS", "task", "t")
    DECLARATIONS["alone"](app, **options)
    app.set_up("default")

    assert [(one["name"], one["stamp"]) for one in schedules(app)] == [(name, "due_at")]


def test_schedules_that_differ_in_their_key_have_their_own_names_and_ids():
    found = []
    for keys in ("a", "", "b", "a"), ("b", "a", ""):
        app = App()
        task = app.task(name="t")(nothing)
        for key in keys:
            app.cron(YEARLY, key=key)(task)
        found.append(sorted((c.name, c.id_prefix) for c in app.queue("default").crons))

    assert found[0] == found[1]
    assert [len(set(column)) for column in zip(*found[0], strict=True)] == [3, 3]
    assert found[0][0] == (f"task:t {YEARLY} UTC", "")


def test_a_call_by_hand_is_not_absorbed_by_a_run(app):
    task = DECLARATIONS["alone"](app, unique="b")

    assert task.enqueue().id != task.enqueue().id


def test_an_annotation_may_name_a_type_that_comes_later():
    app = App()

    @app.cron(YEARLY, key="a")
    def report() -> Later: ...  # noqa: F821

    assert len(app.queue("default").crons) == 1


@pytest.mark.parametrize(
    ("entry_id", "fields", "ms"),
    [
        ("1700000000123-4", {}, 1_700_000_000_123),
        ("1700000000123-4", {"due_at": "1600000000000"}, 1_600_000_000_000),
        ("1700000000123-4", {"due_at": "soon"}, 1_700_000_000_123),
        ("1700000000123-4", {"due_at": "9" * 5000}, 1_700_000_000_123),
        (f"{2**64 - 1}-0", {}, 10**13),
    ],
)
def test_a_job_was_due_at_its_stamp_or_else_at_its_entrys_time(entry_id, fields, ms):
    app, seen = App(), []
    app.task(name="t")(lambda: seen.append(current_job().due_at))
    Run(
        app, Delivery("q", "q", entry_id, {"task": "t"} | fields, 1, "r", ""), Event()
    ).call()

    assert seen == [datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=ms)]


def test_a_test_sets_the_due_time():
    noon = datetime(2030, 1, 1, 12, tzinfo=UTC)
    with TaskContext("7", 2, "why", "mail", due_at=noon):
        assert (current_job().queue, current_job().due_at) == ("mail", noon)

    before = datetime.now(UTC)
    assert before <= current_job().due_at <= datetime.now(UTC)


def test_a_step_beyond_its_field_names_the_task(app):
    app.cron("*/90 * * * *", name="sync")(nothing)

    with pytest.raises(ResponseError, match=r"correct .* of sync .*step of \*/90 is"):
        app.set_up("default")
