"""What ``==`` does not show arrives too, or is refused."""

from __future__ import annotations

import enum
import json
import threading
import traceback
from collections import OrderedDict, defaultdict
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from functools import cached_property
from http import HTTPStatus
from itertools import count
from typing import (
    Annotated,
    Any,
    Generic,
    Literal,
    NamedTuple,
    NotRequired,
    TypedDict,
    TypeVar,
)
from uuid import UUID, uuid4

import pydantic
import pytest
from pydantic import (
    AliasChoices,
    AliasPath,
    Base64Bytes,
    BaseModel,
    Field,
    PrivateAttr,
    RootModel,
    Secret,
    SecretBytes,
    SecretStr,
    TypeAdapter,
    model_validator,
)
from pydantic.alias_generators import to_camel, to_pascal

from felixresp.system.gc_tuning import gc_paused
from felixresp.tasks import SerializationError
from tests.tasks.api.test_arguments import echo_task

T = TypeVar("T")  # Applications declare generic classes in both ways.
RAW = b"\xff\x00\xfe"
DAY = date(2027, 1, 2)
PASSWORD = "hunter2"


class Change(BaseModel, frozen=True):
    name: str | None = None
    email: str | None = None
    active: bool = True


class Event(BaseModel):
    id: UUID = Field(default_factory=uuid4)
    at: datetime = Field(default_factory=lambda: datetime.now(UTC))
    number: int = Field(default_factory=count().__next__)
    tags: list[str] = []
    change: Change = Field(default_factory=Change)


class Loose(BaseModel, extra="allow"):
    name: str = None
    code: str = Field("", min_length=2)


class OneOf(BaseModel):
    phone: str = ""
    email: str = ""

    @model_validator(mode="after")
    def check(self):
        assert len(self.model_fields_set) == 1
        return self


class Cat(BaseModel):
    kind: Literal["cat"] = "cat"
    lives: int | None = None


class Dog(BaseModel):
    kind: Literal["dog"] = "dog"


class Mail(BaseModel):
    to: str | None = None


class Page(BaseModel, Generic[T]):  # noqa: UP046
    items: list[T]
    after: str | None = None


class Changes(RootModel[list[Change]]):
    pass


class Login(BaseModel, strict=True):
    password: SecretStr
    key: SecretBytes | None = None
    born: Secret[date] | None = None
    id: UUID = Field(default_factory=uuid4)


class Aliased(BaseModel):
    plain: int = Field(alias="Plain")
    read: int = Field(0, validation_alias="in")
    written: int = Field(0, serialization_alias="out")
    choice: int = Field(0, validation_alias=AliasChoices("a", "b"))
    deep: int = Field(0, validation_alias=AliasPath("list", 1, "x"))


class Camel(BaseModel):
    model_config = {
        "alias_generator": pydantic.AliasGenerator(
            validation_alias=to_camel, serialization_alias=to_pascal
        )
    }
    first_name: str
    last_name: str | None = None


class Upload(BaseModel):
    data: bytes = Field(max_length=3)
    day: date = DAY


class Encoded(BaseModel):
    data: Base64Bytes


class Hidden(BaseModel):
    note: str = Field("", exclude=True)


class Stateful(BaseModel):
    _token: str = ""
    _lock: object = PrivateAttr(default_factory=threading.Lock)

    @cached_property
    def cached(self):
        return object()


@dataclass
class Parcel:
    data: bytes
    change: Change | None = None
    token: SecretStr | None = None
    remark: Any = field(default=None, compare=False)


@pydantic.dataclasses.dataclass
class Checked:
    data: bytes = Field(validation_alias="raw")


class Address(TypedDict):
    since: date
    floor: NotRequired[int]


class Tree(Address, total=False):
    children: list[Tree]


class Box(TypedDict, Generic[T]):  # noqa: UP046
    item: T


class Crate[Item](TypedDict):
    item: Item


class Room(TypedDict):
    since: date


@dataclass
class StoreHarness:
    rooms: list[Room]


class Point(NamedTuple):
    x: int


class Colour(enum.StrEnum):
    RED = "red"


class Markup(str):
    __slots__ = ()


def changed(value, change):
    change(value)
    return value


def state(value):
    """All that a task can tell of a value."""
    if isinstance(value, BaseModel):
        held = {name: one for name, one in dict(value).items() if name != "cached"}
        return type(value), state(held), sorted(value.model_fields_set)
    if isinstance(value, SecretStr | SecretBytes | Secret):
        return "secret", value.get_secret_value()
    if isinstance(value, dict | Parcel):
        held = getattr(value, "__dict__", value)
        return type(value), {repr(key): state(one) for key, one in held.items()}
    if isinstance(value, list | tuple):
        return type(value), [state(one) for one in value]
    if isinstance(value, frozenset):
        return sorted(repr(state(one)) for one in value)
    return value.isoformat() if isinstance(value, datetime) else repr(value)


ANNA = Change(name="Anna")
ARRIVE = [
    (Change, ANNA),
    (Change, Change(email=None, active=True)),
    (Change | None, Change()),
    (list[Change], [ANNA, Change(active=True)]),
    (dict[int, tuple[Change, ...]], {7: (ANNA, Change(email=None))}),
    (frozenset[Change], frozenset({ANNA, Change(email="a", active=True), Change()})),
    (Changes, Changes([ANNA])),
    (Page[Change], Page[Change](items=[ANNA])),
    (Parcel, Parcel(b"", ANNA)),
    (Event, Event()),
    (Event, changed(Event(change=ANNA), lambda event: event.tags.append("a"))),
    (Loose, Loose(more=[1])),
    (OneOf, OneOf(phone="1")),
    (Annotated[Cat | Dog, Field(discriminator="kind")], Dog()),
    (Cat | Mail, Mail()),
    (Aliased, Aliased(Plain=1)),
    (Aliased, Aliased(Plain=1, written=3, b=4, list=[0, {"x": 5}], **{"in": 2})),
    (Camel, Camel(firstName="Ann")),
    (Upload, Upload(data=RAW)),
    (tuple[bytes, Upload], (b"abcd", Upload(data=RAW))),
    (Encoded, Encoded(data=b"/w==")),
    (Checked, Checked(raw=RAW)),
    (dict[str, str], {"$bytes": "abcd"}),
    (Hidden, Hidden(note="kept")),
    (Stateful, changed(Stateful(), lambda model: model.cached)),
    (Address, {"since": DAY}),
    (list[Tree] | None, [{"since": DAY, "children": [{"since": DAY, "floor": 1}]}]),
    (Box[date], {"item": DAY}),
    (Crate[date], {"item": DAY}),
    (StoreHarness, StoreHarness([{"since": DAY}])),
    (Point, Point(1)),
    (Decimal, Decimal("1.500")),
    (list[int | float | bool], [1, 1.0, True, -0.0]),
]
SECRETS = [
    (SecretStr, SecretStr(PASSWORD)),
    (list[SecretBytes], [SecretBytes(RAW)]),
    (Secret[date], Secret[date](DAY)),
    (Login, Login(password=SecretStr(PASSWORD))),
    (Login, Login(password=SecretStr(""), key=SecretBytes(RAW), born=Secret(DAY))),
    (Parcel, Parcel(RAW, token=SecretStr(PASSWORD))),
]
CONVERTED = [
    (float, 1, 1.0),
    (list[Decimal], [0], [Decimal(0)]),
    (str, Colour.RED, "red"),
    (str, Markup("a"), "a"),
    (int, HTTPStatus.OK, 200),
    (Colour, "red", Colour.RED),
    (dict, defaultdict(list, a=(1,)), {"a": [1]}),
    (Any, OrderedDict(a=1), {"a": 1}),
    (Page[int], Page(items=[1]), Page[int](items=[1])),
    (int, True, 1),
    (list[int], [1.0], [1]),
    (Any, [Colour.RED, Point(1)], ["red", [1]]),
]
REFUSED = [
    (float, Decimal("0.1"), "this Decimal would arrive as float"),
    (Parcel, Parcel(b"", remark=DAY), "remark: this date would arrive as str"),
    (Loose, Loose(more=DAY), "more: this date would arrive as str"),
    (Address, {"since": DAY, "city": "Ulm"}, "this dict would arrive with other"),
    (Address, {"floor": 1}, "since: Field required"),
    (
        Stateful,
        changed(Stateful(), lambda model: setattr(model, "_token", "a")),
        "the private attribute _token would be lost; make it a field",
    ),
]


def through_the_queue(app, worker, annotation, value):
    """What the task got, and its result."""
    seen = []

    def echo(value):
        seen.append(value)
        return value

    echo.__annotations__ = {"value": annotation, "return": annotation}
    task = app.task(echo)
    job, _ = task.enqueue(value), task.enqueue(value=value)
    worker.run_until_empty()
    return [*seen, job.result(timeout=0)]


@pytest.mark.parametrize(("annotation", "value"), ARRIVE)
def test_a_value_arrives_in_the_same_state(app, worker, annotation, value):
    before = state(value)

    arrived = through_the_queue(app, worker, annotation, value)

    assert [state(one) for one in [*arrived, value]] == [before] * 4


@pytest.mark.parametrize(("annotation", "value"), SECRETS)
def test_a_secret_result_arrives_in_the_same_state(app, worker, annotation, value):
    def fetch():
        return value

    fetch.__annotations__ = {"return": annotation}
    job = app.task(fetch).enqueue()
    worker.run_until_empty()

    assert state(job.result(timeout=0)) == state(value)


@pytest.mark.parametrize(("annotation", "value", "expected"), CONVERTED)
def test_an_equal_value_arrives_as_annotated(app, worker, annotation, value, expected):
    arrived = through_the_queue(app, worker, annotation, value)

    assert [state(one) for one in arrived] == [state(expected)] * 3


@pytest.mark.parametrize(("annotation", "value", "cause"), REFUSED)
def test_a_change_is_refused_with_its_cause(app, annotation, value, cause):
    with pytest.raises(SerializationError, match=f"'value' of .*echo: {cause}"):
        echo_task(app, annotation).enqueue(value)


def test_a_value_that_contains_itself_is_refused(app):
    echo, cycle = echo_task(app, Any), []
    cycle.append(cycle)

    # A garbage collection at the recursion limit would fail the test: the __del__ of
    # earlier tests' clients raises RecursionError there.
    with gc_paused(), pytest.raises(SerializationError, match="it contains itself"):
        echo.enqueue(cycle)


@pytest.mark.parametrize("annotation", [int, Secret[int], Login, Change])
def test_no_error_shows_a_secret(app, client, worker, caplog, annotation):
    echo, secret = echo_task(app, annotation), SecretStr(PASSWORD)
    with pytest.raises(SerializationError) as refused:
        echo.enqueue({"password": secret, "name": secret, "id": 1})
    args = json.dumps([{"password": PASSWORD, "name": [PASSWORD], "id": 1}])
    client.xadd("default", {"task": echo.name, "args": args})
    (attempt,) = worker.run_until_empty()

    assert attempt.outcome == "dead"
    assert refused.value.__context__ is None
    said = [*traceback.format_exception(refused.value), caplog.text]
    assert PASSWORD not in str([*said, *client.mget(client.keys("*:result:*"))])


@pytest.mark.parametrize(
    ("value", "args", "unset"),
    [
        (Cat(kind="cat"), '[{"kind":"cat"}]', None),
        (ANNA, '[{"name":"Anna","active":true}]', '[["args","0","active"]]'),
        (Upload(data=b"abc", day=DAY), '[{"data":"abc","day":"2027-01-02"}]', None),
    ],
)
def test_a_worker_that_knows_only_args_reads_the_value(app, client, value, args, unset):
    echo_task(app, type(value)).enqueue(value)

    ((_, fields),) = client.xrange("default")
    assert (fields["args"], fields.get("unset")) == (args, unset)
    assert TypeAdapter(list[type(value)]).validate_json(args) == [value]
