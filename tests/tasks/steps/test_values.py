"""The results of steps keep their types, and are cheap to replay."""

from __future__ import annotations

import gc
import json
import uuid
import weakref
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from http import HTTPStatus
from ipaddress import ip_address
from pathlib import Path, PurePosixPath
from typing import Any
from unittest.mock import Mock
from zoneinfo import ZoneInfo

import pytest

from felixresp.system.gc_tuning import gc_paused
from felixresp.tasks import SerializationError, codec, current_job
from felixresp.tasks.steps.values import codec_for, codec_of, record_of

BERLIN = ZoneInfo("Europe/Berlin")
DATE = date(2030, 1, 2)
VALUES = [
    *(None, True, 10**30, 1.0, -0.0, float("inf"), "é", b"\xff", b"a", bytearray(b"a")),
    *(
        DATE,
        time(1, 2, 3, 4),
        timedelta(-400, 1, 1),
        datetime.fromisoformat("2030-01-02"),
    ),
    datetime(2030, 1, 2, 3, 4, 5, 6, UTC),
    datetime(2030, 10, 27, 2, 30, tzinfo=BERLIN, fold=1),
    datetime(2030, 3, 31, 2, 30, tzinfo=BERLIN),  # The clocks skip it.
    *(uuid.UUID(int=1), Decimal("1.10"), Fraction(1, 3), 1j, ip_address("::1")),
    *(Path("a/b"), PurePosixPath("a"), (), (1, [2]), {1}, frozenset({(1, 2)}), {}),
    *({1: "a", "1": "b"}, {(DATE, None): {2}}, {"types": ["date"], "$bytes": "YQ=="}),
    *(Counter("aab"), Counter([1]), OrderedDict(b=1, a=DATE), deque([DATE])),
]


@dataclass
class Booking:
    on: date


def stored(value, written=Any, read=None):
    record = record_of(codec_for(written, "a").encode_result(value))
    return codec_for(read or written, "a").decode_result(json.loads(record))


@pytest.mark.parametrize("value", VALUES, ids=repr)
def test_a_value_without_an_annotation_keeps_its_type(value):
    for whole in value, [1, {"a": (value,), "b": value}]:
        assert repr(stored(whole)) == repr(whole)


def test_each_run_gets_the_first_value(app, worker):
    runs = []

    @app.task
    def flow() -> None:
        step = current_job().step
        now, id_ = step("now", datetime.now, UTC), step("id", uuid.uuid4)
        runs.append([now, id_, step("cwd", Path.cwd), step("both", lambda: (now, id_))])
        current_job().sleep("nap", 60)

    flow.enqueue()
    worker.run_until_empty()

    assert runs[0] == runs[1]
    assert list(map(type, runs[1])) == [datetime, uuid.UUID, type(Path()), tuple]


@pytest.mark.parametrize("hint", [dict, dict[str, Any], dict[str, object] | None])
def test_an_annotation_may_leave_members_open(hint):
    assert stored({"on": DATE}, hint) == {"on": DATE}


def test_a_subclass_becomes_its_equal_base():
    value = defaultdict(list, a=[HTTPStatus.OK, DATE])

    assert repr(stored(value)) == repr({"a": [200, DATE]})


def test_a_deploy_may_add_an_annotation():
    assert stored({"on": DATE}, read=Booking) == Booking(DATE)
    assert stored((b"\xff",), read=list[bytes]) == [b"\xff"]


def test_other_values_and_stored_names_are_refused():
    for value, hint, message in (
        ([Booking(DATE)], Any, "a Booking cannot be stored without its type"),
        (DATE, str, "this date would arrive as str"),
    ):
        with pytest.raises(SerializationError, match=message):
            stored(value, hint)
    with pytest.raises(SerializationError, match="stored types cannot be read"):
        codec_for(Any, "a").decode_result({"return_value": "1", "types": ["os.getenv"]})


def test_a_result_that_contains_itself_is_refused():
    cycle = []
    cycle.append(cycle)

    # A garbage collection at the recursion limit would fail the test: the __del__ of
    # earlier tests' clients raises RecursionError there.
    with gc_paused(), pytest.raises(SerializationError, match="the result of a"):
        stored(cycle, Any)


class Shop:
    def book(self) -> Booking: ...


def test_validators_are_shared_and_keep_no_function_alive(monkeypatch):
    def replay(shop):
        def closure() -> list[Booking]:
            return [shop.book()]

        for function in shop.book, closure, lambda: shop, Booking, datetime.now:
            codec_of(function, str(id(shop))).check_result()
        codec_for(list[int] | None, "a").check_result()
        return weakref.ref(shop)

    first = replay(Shop())
    monkeypatch.setattr(codec, "TypeAdapter", Mock(side_effect=AssertionError))
    replay(Shop())
    gc.collect(0)

    assert first() is None


def test_annotations_that_look_alike_are_not_shared():
    record, found = {"return_value": "1"}, []
    for kind in int, Decimal:
        module = {"Money": kind}
        exec("def price() -> 'Money': ...", module)
        found.append(codec_of(module["price"], "a").decode_result(record))
    for hint in list[int | float], list[float | int]:
        found += codec_for(hint, "a").decode_result({"return_value": ["1"]})

    assert list(map(type, found)) == [int, Decimal, int, float]
