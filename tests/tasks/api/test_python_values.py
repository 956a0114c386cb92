"""Options take Python's own values, or name the mistake."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum, StrEnum
from fractions import Fraction
from pathlib import PurePosixPath
from typing import NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from pydantic import SecretStr
from redis import ResponseError

from felixresp.tasks import App
from tests.support.replies import as_dict


class Order:
    def number(self): ...


class Customer:
    def __str__(self):
        return "Ann Example"


@dataclass
class Line:
    number: int


class Place(NamedTuple):
    shop: str
    row: int


Color = Enum("Color", {"RED": 1, "UNKNOWN": object()})
Level = IntEnum("Level", "LOW")
Region = StrEnum("Region", "EU")

# Each returns the text that the library makes of a value.
TEXT_OF = {
    "key": lambda task, value: task.using(key=value).prepare().message.key,
    "unique": lambda task, value: task.using(unique=value).unique,
    "once": lambda task, value: task.using(once=value).prepare().message.once,
    "app.key": lambda task, value: task.app.key("default", value).name,
    "cron key": lambda task, value: schedule_of(task, key=value).key,
    "cron unique": lambda task, value: schedule_of(task, unique=value).unique_label,
}
# The texts are those of 0.11.0, under which jobs, names and pauses are stored.
ACCEPTED = [
    ("False", "False"),
    ("<a at 0x1>", "<a at 0x1>"),
    (0, "0"),
    (1.5, "1.5"),
    (Decimal("1.50"), "1.50"),
    (Fraction(1, 3), "1/3"),
    (UUID(int=1), "00000000-0000-0000-0000-000000000001"),
    (date(2020, 1, 2), "2020-01-02"),
    (datetime(2020, 1, 2, tzinfo=UTC), "2020-01-02 00:00:00+00:00"),
    (Color.RED, "Color.RED"),
    (Color.UNKNOWN, "Color.UNKNOWN"),
    (Level.LOW, "1"),
    (Region.EU, "eu"),
    (PurePosixPath("a/b"), "a/b"),
    ((1, "a", None, True), "(1, 'a', None, True)"),
    (
        ((date(2020, 1, 2),), Color.RED),
        "((datetime.date(2020, 1, 2),), <Color.RED: 1>)",
    ),
    (Place("a", 1), "Place(shop='a', row=1)"),
]
REFUSED = [
    (Customer(), "is of type Customer"),
    (Order(), "is of type Order"),
    (Order().number, "is of type method"),
    (Line(1), "is of type Line"),
    (SecretStr("a"), "is of type SecretStr"),
    ([1], "is of type list"),
    ({"a", "b"}, "is of type set"),
    ({"a": 1}, "is of type dict"),
    ((1, Customer()), "has a member of type Customer"),
    ((1, (b"a",)), "has a member of type bytes"),
    ((1, Color.UNKNOWN), "has a member of type Color, whose text has an address"),
]


def schedule_of(task, **options):
    task.app.cron("@daily", **options)(task)
    (schedule,) = task.queue.crons
    return schedule


def nothing() -> None: ...


@pytest.mark.parametrize("option", ["key", "unique", "once"])
def test_false_means_none(app, client, caplog, option):
    task = app.task(nothing).using(**{option: "a"}).using(**{option: False})

    for _ in range(3):
        task.enqueue()

    assert [option in fields for _, fields in client.xrange("default")] == [False] * 3
    assert caplog.messages == []


@pytest.mark.parametrize("use", TEXT_OF)
def test_an_accepted_value_keeps_its_text(use):
    texts = [TEXT_OF[use](App().task(nothing), value) for value, _ in ACCEPTED]

    assert texts == [text for _, text in ACCEPTED]


def test_find_takes_what_once_takes(app):
    task = app.task(nothing)

    for value, text in ACCEPTED:
        job = task.using(once=text).enqueue()
        assert task.find(value).id == job.id


@pytest.mark.parametrize("use", [*TEXT_OF, "find"])
def test_any_other_value_is_refused(use):
    text_of = TEXT_OF.get(use, lambda task, value: task.find(value))
    advice = r"pass an ID or str\(value\); .* before its workers are upgraded"

    for value, problem in REFUSED:
        with pytest.raises(ValueError, match=f"{problem}.*: {advice}"):
            text_of(App().task(nothing), value)
    with pytest.raises(ValueError, match=r"of type bytes.* or value\.decode\(\)"):
        text_of(App().task(nothing), b"17")


@pytest.mark.parametrize("use", TEXT_OF)
def test_true_is_refused_except_for_a_schedule(use):
    task = App().task(name="t")(nothing)

    if use.startswith("cron"):
        assert TEXT_OF[use](task, True) == "t"
    else:
        with pytest.raises(ValueError, match="is True, which is the same for every"):
            TEXT_OF[use](task, True)


@pytest.mark.parametrize("value", [False, None])
def test_a_lookup_needs_a_value(value):
    task = App().task(nothing)

    with pytest.raises(ValueError, match=f"once is {value}"):
        task.find(value)
    with pytest.raises(ValueError, match=f"key is {value}"):
        task.app.key("default", value)


@pytest.mark.parametrize("value", [True, b"17"])
def test_a_stored_odd_key_is_reached_by_its_text(app, client, value):
    app.task(name="t")(nothing)
    app.set_up("default")
    client.xadd("default", {"task": "t", "key": str(value)})

    with pytest.raises(ValueError, match="pass an ID"):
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
