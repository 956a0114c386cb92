"""Options take Python's own values, or name the mistake."""

from __future__ import annotations

from datetime import UTC, timedelta, timezone
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from redis import ResponseError

from felixresp.tasks import App
from tests.support.replies import as_dict


class Order:
    def number(self): ...


def nothing() -> None: ...


@pytest.mark.parametrize("option", ["key", "unique"])
def test_false_means_none(app, client, caplog, option):
    task = app.task(nothing).using(**{option: "a"}).using(**{option: False})

    for _ in range(3):
        task.enqueue()

    assert [option in fields for _, fields in client.xrange("default")] == [False] * 3
    assert caplog.messages == []


@pytest.mark.parametrize("option", ["key", "unique"])
@pytest.mark.parametrize(
    ("value", "problem"),
    [
        (True, "of type bool, whose text is the same for every job"),
        (b"17", "of type bytes, whose text includes the b and the quotes"),
        (Order(), "of type Order, whose text has its address in memory"),
        (Order().number, "of type method, whose text has its address in memory"),
        ((1, Order()), "of type tuple, whose text has its address in memory"),
    ],
    ids=["True", "bytes", "object", "method", "tuple"],
)
def test_an_odd_value_is_refused(option, value, problem):
    with pytest.raises(ValueError, match=f"{option} is {problem}"):
        App().task(nothing).using(**{option: value})


@pytest.mark.parametrize("value", [0, 17, "False", "<a at 0x1>", UUID(int=1), (1, "a")])
def test_an_ordinary_value_counts_as_its_text(value):
    assert App().task(nothing).using(key=value).key == str(value)


@pytest.mark.parametrize("value", [True, b"17"])
def test_a_stored_odd_key_is_reached_by_its_text(app, client, value):
    app.task(name="t")(nothing)
    app.set_up("default")
    client.xadd("default", {"task": "t", "key": str(value)})

    with pytest.raises(ValueError, match="pass a string"):
        app.key("default", value)
    assert app.key("default", str(value)).status().waiting == 1


@pytest.mark.parametrize(
    ("zone", "name"), [(ZoneInfo("Europe/Berlin"), "Europe/Berlin"), (UTC, "UTC")]
)
def test_a_time_zone_object_is_its_name(app, zone, name):
    task = app.cron("0 9 * * *", tz=zone)(nothing)
    app.cron("0 9 * * *", tz=name)(task)

    app.set_up("default")

    (schedule,) = map(as_dict, app.server.call("XCRON", "LIST", "default"))
    assert schedule["name"].endswith(f"0 9 * * * {name}")


@pytest.mark.parametrize("zone", [timezone(timedelta(hours=2)), None])
def test_another_time_zone_is_refused_by_name(app, zone):
    app.cron("0 9 * * *", tz=zone)(nothing)

    with pytest.raises(ResponseError, match=r"correct @app.cron.*tz="):
        app.set_up("default")


def test_a_queue_takes_booleans_and_whole_floats(app):
    app.configure_queue("mail", partitions=2.0, max_backlog=1e6, history=1e3)
    app.configure_queue("mail", poison_isolation=False, durable_claims=True)
    app.configure_queue("mail", max_age_ms=6e5, key_max_in_flight=Decimal(5))

    app.set_up("mail")

    _, stream = app.queue("mail").streams
    group = as_dict(app.server.call("XGROUP", "CONFIG", "GET", stream, "workers"))
    names = "poison-isolation", "durable-claims", "max-age-ms", "key-max-in-flight"
    assert [str(group[name]) for name in names] == ["no", "yes", "600000", "5"]
    assert as_dict(app.server.call("XCFGGET", stream))["max-backlog"] == 1_000_000
    assert repr(app.history_lengths["mail"]) == "1000"


@pytest.mark.parametrize("name", ["partitions", "max_backlog", "history"])
@pytest.mark.parametrize("value", [2.5, -1, float("inf"), "many", [1]], ids=str)
def test_a_wrong_count_is_refused_by_name(name, value):
    with pytest.raises((TypeError, ValueError), match=f"^{name} is"):
        App().configure_queue("mail", **{name: value})


@pytest.mark.parametrize("text", ["100", b"100"])
def test_a_backlog_may_come_from_the_environment(text):
    app = App()

    app.configure_queue("mail", max_backlog=text)

    assert app.queue("mail").max_backlog == 100


@pytest.mark.parametrize("value", [timedelta(minutes=1), 0.5, True, (1, 2)], ids=str)
def test_a_wrong_group_setting_is_refused_by_name(app, value):
    app.configure_queue("default", max_age_ms=value)

    with pytest.raises(ResponseError, match=r"configure_queue.*max-age-ms"):
        app.task(nothing).enqueue()
