"""A signal's value arrives as it was sent, or is refused."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Literal, NamedTuple
from uuid import UUID, uuid4

import pydantic
import pytest
from pydantic import (
    AliasPath,
    BaseModel,
    Field,
    HttpUrl,
    RootModel,
    Secret,
    SecretBytes,
    SecretStr,
    computed_field,
    field_serializer,
)
from pydantic_core import to_json

from felixresp.tasks import SerializationError, current_job
from felixresp.tasks.steps.values import signal_json


class Aliased(BaseModel, frozen=True):
    approved: bool = Field(default=False, serialization_alias="isApproved")


class Pathed(BaseModel):
    approved: bool = Field(default=False, validation_alias=AliasPath("answers", 0))


class Computed(BaseModel, extra="forbid"):
    net: int

    @computed_field
    def gross(self) -> int:
        return 2 * self.net


class Excluded(BaseModel):
    note: str = Field(default="", exclude=True)


class Masked(BaseModel):
    card: str

    @field_serializer("card")
    def _mask(self, card):
        return card[-4:]


class Binary(BaseModel):
    data: bytes


class Approve(BaseModel):
    kind: Literal["approve"] = "approve"


class Reject(BaseModel):
    kind: Literal["reject"] = "reject"
    id: UUID = Field(default_factory=uuid4)
    note: str | None = None


class Page[T](BaseModel):
    items: list[T] = Field(validation_alias="rows")


class Rows[T](RootModel[list[T]]): ...


class Loose(BaseModel, frozen=True):
    value: Any = None


@pydantic.dataclasses.dataclass
class Checked:
    approved: bool = Field(default=False, serialization_alias="isApproved")


@dataclass
class Box[T]:
    content: T


class Pair[T](NamedTuple):
    first: T
    raw: bytes


APPROVED = Aliased(approved=True)
MODELS = [
    APPROVED,
    Pathed(answers=[True]),
    Computed(net=1),
    Excluded(note="a"),
    Masked(card="12345678"),
    Binary(data=b"\xff"),
    Binary(data=b"abc"),
    Reject(),
    Page[Aliased](rows=[APPROVED]),
    Checked(approved=True),
]
# Each returns a type, and a value of that type that holds the model.
HOLDERS = {
    "alone": lambda kind, model: (kind, model),
    "list": lambda kind, model: (list[kind], [model, model]),
    "dict": lambda kind, model: (dict[int, list[kind]], {1: [model]}),
    "mapping": lambda kind, model: (dict[str, kind], frozendict(a=model)),
    "tuple": lambda kind, model: (tuple[date, kind], (date.min, model)),
    "named tuple": lambda kind, model: (Pair[kind], Pair(model, b"\xfe")),
    "deque": lambda kind, model: (deque[kind], deque([model])),
    "dataclass": lambda kind, model: (Box[kind], Box(model)),
    "generic model": lambda kind, model: (Page[kind], Page(rows=[model])),
    "generic root": lambda kind, model: (Rows[kind], Rows([model])),
}


@pytest.fixture
def receive(app, worker):
    """Send a value, and return what a wait for the type makes of it."""

    def receive(hint, value):
        received = []

        @app.task(name="flow")
        def flow() -> None:
            received.append(current_job().wait_for("go", hint, timeout=60))

        flow.enqueue().signal("go", value)
        worker.run_until_empty()
        (one,) = received
        return one

    return receive


@pytest.mark.parametrize("holder", HOLDERS)
def test_a_model_arrives_unchanged(receive, holder):
    for model in MODELS:
        hint, value = HOLDERS[holder](type(model), model)

        received = receive(hint, value)

        # A root model equals only one with the same type arguments.
        assert getattr(received, "root", received) == getattr(value, "root", value)


def test_a_model_in_a_set_or_generator_arrives_unchanged(receive):
    assert receive(set[Aliased], {APPROVED}) == {APPROVED}
    assert receive(list[Aliased], (one for one in [APPROVED])) == [APPROVED]


def test_defaults_are_sent_but_a_none_stays_unset(receive):
    sent = Reject()

    received = receive(Approve | Reject, sent)

    assert received == sent
    assert "note" not in received.model_fields_set


@pytest.mark.parametrize("holder", HOLDERS)
def test_a_model_that_would_change_is_refused(holder):
    _, value = HOLDERS[holder](Loose, Loose(value=date.min))

    with pytest.raises(SerializationError, match=r"Loose .* date would arrive as str"):
        signal_json("go", value)


@pytest.mark.parametrize("secret", [SecretStr("a"), SecretBytes(b"a"), Secret[int](1)])
def test_a_secret_is_refused_at_any_depth(app, client, secret):
    job = app.task(name="flow")(lambda: None).enqueue()
    keys = sorted(client.keys())
    values = [hold(Any, secret)[1] for hold in HOLDERS.values()]
    values += [{secret}, {secret: 1}, {(1, secret): 1}, iter([secret])]
    values += [Enum("Keys", {"A": secret}).A, [{"a": Box(Loose(value=[secret]))}]]

    for value in values:
        with pytest.raises(SerializationError, match="'go': a secret cannot be sent"):
            job.signal("go", value)
    assert sorted(client.keys()) == keys


@pytest.mark.parametrize(
    "value",
    [
        None,
        float("nan"),
        b"\xff",
        bytearray(b"a"),
        (1, {2}, frozenset("a")),
        {1: UUID(int=1), date.min: Decimal("1.50"), (1, 2): timedelta(1)},
        Box([datetime(2020, 1, 2, tzinfo=UTC), b"\xff"]),
        Pair(Enum("Color", {"RED": (1, 2)}).RED, b""),
        HttpUrl("http://example.com"),
        Binary(data=b"abc"),
        Approve(),
    ],
    ids=lambda value: type(value).__name__,
)
def test_any_other_value_is_written_as_0_11_writes_it(value):
    expected = to_json(value, by_alias=True, bytes_mode="base64").decode()

    assert signal_json("go", value) == expected


def test_what_pydantic_cannot_write_is_refused():
    cycle = []
    cycle.append(cycle)

    for value in cycle, Box(object()), Page(rows=[object()]), "\ud800":
        with pytest.raises(SerializationError, match="the signal 'go'"):
            signal_json("go", value)
