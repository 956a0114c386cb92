"""Arguments and results come back as their annotations say, or are refused."""

from __future__ import annotations

import enum
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING, Any
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from pydantic import BaseModel, Field, SecretStr, computed_field

import felixresp
from felixresp.tasks import JobFailed, SerializationError

if TYPE_CHECKING:
    from fractions import Fraction


class Colour(enum.Enum):
    RED = "red"


@dataclass
class Line:
    price: Decimal
    due: date


@dataclass
class Refund(Line):
    reason: str


class Order(BaseModel):
    order_id: UUID = Field(alias="orderId")
    lines: list[Line]


class Total(BaseModel, extra="forbid"):
    net: int

    @computed_field
    def gross(self) -> int:
        return 2 * self.net


@dataclass(slots=True)
class Meeting:
    at: datetime


@dataclass
class Share:
    part: Fraction


class Socket:
    pass


class Vector(list):  # noqa: PLW1641
    def __eq__(self, other):
        raise ValueError  # As the truth value of numpy's answer does.


LINE = Line(Decimal("0.10"), date(2027, 1, 2))
SENT = [
    (int, 64),
    (int, 10**30),
    (str, "64"),
    (str, "é\x00\r\n😀"),
    (bytes, b"\xff\x00"),
    (float, 0.1),
    (bool, True),
    (int | None, None),
    (list[int], [1, 2]),
    (tuple[int, str], (1, "a")),
    (set[int], {1, 2}),
    (dict[int, Decimal], {1: Decimal("1.50")}),
    (datetime, datetime(2027, 1, 2, 3, 4, 5, 6, tzinfo=UTC)),
    (datetime, datetime(2027, 1, 2, tzinfo=ZoneInfo("Europe/Berlin"))),
    (timedelta, timedelta(days=1, microseconds=1)),
    (UUID, UUID(int=7)),
    (Decimal, Decimal("123456789.123456789123456789")),
    (Path, Path("/a/b")),
    (Colour, Colour.RED),
    (Line, LINE),
    (Order, Order(orderId=UUID(int=7), lines=[LINE])),
    (Total, Total(net=1)),
    (Any, {"a": [1, None, 1.5]}),
]
REFUSED = [
    (int, "64"),
    (str, 64),
    (int, None),
    (float, float("nan")),
    (str, "\ud800"),
    (UUID, str(UUID(int=7))),
    (Any, datetime(2027, 1, 2, tzinfo=UTC)),
    (Any, {1: "a"}),
    (Any, {1}),
    (Any, Socket()),
    (Socket, Socket()),
    (Any, Vector([1])),
    (Share, Share(1)),
    (dict, {"at": date(2027, 1, 2)}),
    (Line, Refund(Decimal(1), date(2027, 1, 2), "late")),
    (Any, SecretStr("hunter2")),
]


def echo_task(app, annotation):
    def echo(value):
        return value

    echo.__annotations__ = {"value": annotation, "return": annotation}
    return app.task(echo)


@pytest.mark.parametrize(("annotation", "value"), SENT)
def test_a_value_comes_back_as_it_was_sent(app, worker, annotation, value):
    echo = echo_task(app, annotation)
    jobs = echo.enqueue(value), echo.enqueue(value=value)

    worker.run_until_empty()

    for job in jobs:
        result = job.result(timeout=0)
        assert (type(result), result) == (type(value), value)


@pytest.mark.parametrize(("annotation", "value"), REFUSED)
def test_what_would_not_arrive_is_refused_at_enqueue(app, client, annotation, value):
    echo = echo_task(app, annotation)

    with pytest.raises(SerializationError, match=r"the argument 'value' of .*echo"):
        echo.enqueue(value)

    assert client.dbsize() == 0


@pytest.mark.parametrize("fold", [0, 1])
def test_a_time_in_the_repeated_hour_of_autumn_arrives(app, worker, fold):
    at = datetime(2027, 10, 31, 2, 30, fold=fold, tzinfo=ZoneInfo("Europe/Berlin"))
    job = echo_task(app, Meeting).enqueue(Meeting(at))
    worker.run_until_empty()

    assert job.result(timeout=0).at.timestamp() == at.timestamp()


def test_every_kind_of_parameter_is_converted(app, worker):
    seen = []

    @app.task
    def mixed(a: UUID, /, b: Sequence[int], *c: date, d: Decimal = 1, **e: Colour):
        seen.append((a, b, c, d, e))

    mixed.enqueue(UUID(int=1), (1, 2), LINE.due, LINE.due, a=Colour.RED)
    worker.run_until_empty()

    assert seen == [(UUID(int=1), [1, 2], (LINE.due,) * 2, 1, {"a": Colour.RED})]


def test_a_call_that_does_not_fit_the_signature_is_refused(app):
    with pytest.raises(SerializationError, match="missing a required argument"):
        echo_task(app, int).enqueue()


def test_a_name_that_exists_only_for_type_checkers_takes_plain_json(app, worker):
    @app.task
    def pay(amount: Fraction | None, due: date) -> list[Fraction]:
        return [amount, due.year]

    job = pay.enqueue(1, LINE.due)
    worker.run_until_empty()

    assert job.result(timeout=0) == [1, 2027]
    with pytest.raises(SerializationError, match="'Fraction' is not defined; import"):
        pay.enqueue(Decimal(1), LINE.due)
    with pytest.raises(SerializationError, match="'Fraction' is not defined; import"):
        echo_task(app, Share).enqueue(Share(1))


def test_a_name_that_its_module_defines_later_counts_from_then_on(app, worker):
    module = {"__name__": "shop"}
    exec("def echo(value: 'Later') -> 'Later': return value", module)
    echo = app.task(module["echo"])
    echo.prepare(None)

    module["Later"] = Line
    job = echo.enqueue(LINE)
    worker.run_until_empty()

    assert job.result(timeout=0) == LINE


def test_annotations_are_not_evaluated_before_the_first_call(app, worker):
    source = (
        "@app.cron('0 3 * * *')\n"
        "def bill(line: Later = None, db: orm.Session | None = None) -> list[Later]:\n"
        "    return [line]\n"
        "Later = Line\n"
    )
    module = {"__name__": "shop", "app": app, "Line": Line}
    exec(compile(source, "shop.py", "exec", dont_inherit=True), module)

    job = module["bill"].enqueue(LINE, db=None)
    worker.run_until_empty()

    assert job.result(timeout=0) == [LINE]


def test_only_the_codec_asks_inspect_for_a_signature():
    """inspect.signature raises NameError for a name that is defined later."""
    sources = Path(felixresp.__file__).parent.rglob("*.py")

    asking = [one.name for one in sources if "inspect.signature(" in one.read_text()]

    assert asking == ["hints.py"]


def test_a_result_that_cannot_be_sent_fails_without_a_second_run(app, worker):
    job = app.task(lambda: Socket()).enqueue()  # noqa: PLW0108

    assert [attempt.outcome for attempt in worker.run_until_empty()] == ["dead"]
    with pytest.raises(JobFailed, match=r"^SerializationError: the result of"):
        job.result(timeout=0)


def test_any_client_can_enqueue_by_the_documented_fields(app, client, worker):
    @app.task(name="bill", queue="mail")
    def bill(line: Line, copies: int) -> Decimal:
        return line.price * copies

    args = '[{"price": "0.10", "due": "2027-01-02"}]'
    fields = {"task": "bill", "id": "7", "args": args, "kwargs": '{"copies": 3}'}
    client.xadd("mail", fields)
    worker.run_until_empty()

    assert bill.get_result("7").return_value == Decimal("0.30")
    stored = '{"status":"SUCCESSFUL","return_value":"0.30"}'
    assert client.get("{mail}:result:7") == stored


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"args": "[1"}, "the field args is not JSON"),
        ({"args": "[" * 100_000}, "the field args is not JSON"),
        ({"args": "{}"}, "the field args is not a JSON array"),
        ({"kwargs": "[]"}, "the field kwargs is not a JSON object"),
        ({"args": '["x"]'}, "the argument 'count' of add: Input should be"),
        ({"args": b'["\xff"]'}, "the argument 'count' of add"),
        ({"args": "[]"}, "add: missing a required argument"),
        ({"args": "[1]", "unset": "[1]"}, "the field unset is not a JSON array of"),
        ({"task": ""}, "the entry has no field task"),
    ],
)
def test_a_job_that_cannot_be_decoded_is_a_dead_letter(
    app, client, worker, fields, reason
):
    @app.task(name="add")
    def add(count: int): ...

    client.xadd("default", {"task": "add"} | fields)

    assert [attempt.outcome for attempt in worker.run_until_empty()] == ["dead"]
    (letter,) = app.server.call("XDLQ", "LIST", "default", "workers")
    assert letter[letter.index("reason") + 1].startswith(
        f"SerializationError: {reason}"
    )
