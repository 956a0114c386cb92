"""Times keep their zones, as arguments and as results."""

from __future__ import annotations

import enum
import json
from collections import Counter, deque
from dataclasses import dataclass
from datetime import UTC, datetime, time, timedelta, timezone
from typing import Annotated, Any, NamedTuple, TypedDict
from zoneinfo import ZoneInfo

import pytest
from pydantic import AfterValidator, BaseModel, Field, RootModel

from felixresp.tasks import current_job
from felixresp.tasks.codec import zones

from .test_arguments import echo_task

BERLIN = ZoneInfo("Europe/Berlin")
EVE = datetime(2027, 3, 27, 9, tzinfo=BERLIN)  # Summer time begins in the next night.
LAGOS = EVE.replace(tzinfo=ZoneInfo("Africa/Lagos"))  # The same instant and offset.
FIXED = EVE.replace(tzinfo=timezone(timedelta(hours=1)))
TIMES = [
    EVE,
    EVE.replace(tzinfo=ZoneInfo("UTC")),
    datetime(2027, 10, 31, 2, 30, tzinfo=BERLIN),  # The clocks repeat it.
    datetime(2027, 10, 31, 2, 30, tzinfo=BERLIN, fold=1),
    datetime(2027, 3, 28, 2, 30, tzinfo=BERLIN),  # The clocks skip it.
    datetime(2027, 3, 28, 2, 30, tzinfo=BERLIN, fold=1),
]


@dataclass(frozen=True, slots=True)
class Slot:
    at: datetime


class Visit(BaseModel, frozen=True, extra="allow"):
    __pydantic_extra__: dict[str, datetime]

    at: datetime = Field(alias="startsAt")
    slots: list[Slot] = []
    booked: datetime = EVE


class Pair(NamedTuple):
    name: str
    at: datetime


class Row(TypedDict):
    at: datetime


class Side(str, enum.Enum):  # noqa: UP042
    LEFT = "left"


SHAPES = [
    (datetime, lambda at: at),
    (list[datetime | None], lambda at: [None, at, LAGOS]),
    (tuple[int, datetime], lambda at: (1, at)),
    (deque[datetime], lambda at: deque([at])),
    (set[datetime], lambda at: {at}),
    (frozenset[Slot], lambda at: frozenset({Slot(at)})),
    (dict[str, list[datetime]], lambda at: {"z": [at], "a": []}),
    (dict[Side, datetime], lambda at: {Side.LEFT: at}),
    (dict[datetime, datetime], lambda at: {at: LAGOS}),
    (Counter[datetime], lambda at: Counter([at, at])),
    (Pair, lambda at: Pair("ann", at)),
    (Row, lambda at: {"at": at}),
    (Slot, Slot),
    (Visit, lambda at: Visit(startsAt=at, slots=[Slot(at)], ends=at)),
    (RootModel[datetime], RootModel[datetime]),
    (time, lambda at: time(9, tzinfo=at.tzinfo)),
]


def decoded(app, annotation, value, unset=None):
    codec = echo_task(app, annotation).codec
    args, kwargs, paths = codec.encode_call([value], {})
    return codec.decode_call(args, kwargs, paths if unset is None else unset)[0][0]


@pytest.mark.parametrize(("annotation", "shape"), SHAPES)
def test_a_time_keeps_its_zone_and_fold(app, worker, annotation, shape):
    echo = echo_task(app, annotation)
    sent = [shape(at) for at in TIMES]
    jobs = [*map(echo.enqueue, sent), *(echo.enqueue(value=one) for one in sent)]

    worker.run_until_empty()

    assert [repr(job.result(timeout=0)) for job in jobs] == [*map(repr, sent)] * 2


def test_equal_times_keep_their_own_zones(app):
    sent = {Pair("ann", EVE), Pair("bob", LAGOS), Pair("cy", FIXED)}

    found = {name: at.tzname() for name, at in decoded(app, set[Pair], sent)}

    assert found["ann"] == "CET"
    assert found["bob"] == "WAT"
    assert found["cy"] not in ("CET", "WAT")


def test_a_default_stays_unset(app):
    visit = decoded(app, Visit, Visit(startsAt=EVE))

    assert (visit.booked.tzinfo, visit.model_fields_set) == (BERLIN, {"at"})


def test_a_validator_may_choose_the_zone(app):
    in_utc = Annotated[datetime, AfterValidator(lambda at: at.astimezone(UTC))]

    assert decoded(app, in_utc, EVE).tzinfo is UTC


def test_the_arguments_are_written_as_without_the_zone(app):
    # A join's digests are made of them, and other languages read them.
    encode = echo_task(app, Slot).codec.encode_call
    args = '[{"at":"2027-03-27T09:00:00+01:00"}]'

    assert encode([Slot(FIXED)], {}) == (args, "{}", "")
    assert encode([Slot(EVE)], {}) == (
        args,
        "{}",
        '[["args","0","at","tz=Europe/Berlin"]]',
    )


@pytest.mark.parametrize("name", ["Mars/Base", "Europe", "../x", "", "a/" * 999 + "a"])
def test_an_unknown_zone_leaves_the_offset(app, caplog, name):
    zones._zone.cache_clear()
    unset = json.dumps([["args", "0", str(at), f"tz={name}"] for at in range(2)])

    found = decoded(app, list[datetime], [EVE, EVE], unset)

    assert [at.isoformat() for at in found] == [EVE.isoformat()] * 2
    assert caplog.text.count("update tzdata") == 1


@pytest.mark.parametrize(
    ("annotation", "value"),
    [(datetime, EVE.replace(tzinfo=None)), (str, "a"), (Any, {"a": [1]})],
)
def test_a_path_to_no_time_with_an_offset_is_ignored(app, annotation, value):
    paths = [["args", 0, *steps, "tz=UTC"] for steps in ([], ["a"], ["a", 0], [[]])]

    assert decoded(app, annotation, value, json.dumps(paths)) == value


def test_another_offset_gives_the_same_instant(app):
    unset = '[["args", "0", "tz=Asia/Tokyo"]]'

    assert str(decoded(app, datetime, EVE, unset)) == "2027-03-27 17:00:00+09:00"


def test_steps_and_children_keep_the_zone(app, worker):
    @app.task
    def next_day(at: datetime) -> datetime:
        return at + timedelta(days=1)

    @app.task
    def flow(at: datetime) -> list[str]:
        job = current_job()
        first = job.step("step", next_day.func, at)
        second = job.call("call", next_day.prepare(at))
        (third,) = job.gather("gather", [next_day.prepare(second)])
        return [f"{one} {one.tzinfo}" for one in (first, second, third)]

    job = flow.enqueue(EVE)
    worker.run_until_empty()

    days = [f"2027-03-{day} 09:00:00+02:00 Europe/Berlin" for day in (28, 28, 29)]
    assert job.result(timeout=0) == flow(EVE) == days
