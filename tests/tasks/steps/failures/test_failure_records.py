"""A stored exception is caught by the same clause, with its message and attributes."""

from __future__ import annotations

import io
import json
import sqlite3
import subprocess
import sys
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from http import HTTPStatus
from traceback import format_exception
from urllib.error import HTTPError, URLError

import pytest
from pydantic import PositiveInt, TypeAdapter, ValidationError

from felixresp.tasks import StepError
from felixresp.tasks.steps.failures.reading import exception_of
from felixresp.tasks.steps.failures.writing import failure_record


class Refused(ValueError):
    def __init__(self, *, detail):
        super().__init__("refused")
        self.detail = detail


@dataclass(frozen=True, slots=True)
class Frozen(Exception):
    code: int


def replayed(error, old="", new=""):
    return exception_of("pay", json.loads(failure_record(error).replace(old, new)))


@pytest.mark.parametrize(
    ("error", "attributes"),
    [
        (KeyError("to"), "args"),
        (FileNotFoundError(2, "no such file", "a.txt"), "errno filename"),
        (ConnectionError("503"), "errno args"),
        (UnicodeDecodeError("utf-8", b"\xff", 0, 1, "invalid"), "object start"),
        (json.JSONDecodeError("bad", "{", 1), "pos doc"),
        (subprocess.CalledProcessError(3, ["ls"], b"out"), "returncode cmd stdout"),
        (sqlite3.IntegrityError("twice"), "args"),
        (URLError(TimeoutError("slow")), "reason"),
        (ExceptionGroup("both", [KeyError(1), OSError(2, "b")]), "exceptions"),
        (Frozen(7), "code"),
        (Refused(detail={1: (Decimal("1.50"), HTTPStatus.GONE, "\udc80")}), "detail"),
        (Refused(detail=[datetime(2030, 1, 2, tzinfo=UTC), {None}]), "detail"),
    ],
)
def test_an_exception_comes_back(error, attributes):
    again = replayed(error)

    assert (type(again), str(again)) == (type(error), str(error))
    for name in attributes.split():
        assert repr(getattr(again, name)) == repr(getattr(error, name))


@pytest.mark.parametrize("detail", [object(), "x" * 100_000], ids=["object", "large"])
def test_an_attribute_that_was_not_kept_is_named(detail):
    again = replayed(replayed(Refused(detail=detail)))

    assert isinstance(again, Refused)
    assert format_exception(again)[-1].endswith("Refused: refused\n")
    assert not hasattr(again, "other")
    with pytest.raises(StepError, match="'detail' of the Refused from the step 'pay'"):
        _ = again.detail


@pytest.mark.slow
@pytest.mark.parametrize("is_same_list", [True, False])
def test_errors_that_refer_to_each_other_take_bounded_work(is_same_list):
    class Line(Exception):
        def __str__(self):
            visits.append(self)
            if len(visits) > 20_000:
                pytest.fail("the work is not bounded", pytrace=False)
            return "bad line"

        def __bool__(self):  # A snapshot asks for this instead.
            return bool(str(self))

    visits, lines = [], [Line() for _ in range(100)]
    for line in lines:
        line.batch, line.sku = lines if is_same_list else lines.copy(), "a"
    error = Refused(detail=lines)
    error.code = 402

    again = replayed(error)

    assert again.code == 402
    if is_same_list:
        assert [line.sku for line in again.detail] == ["a"] * 100


def test_an_http_error_keeps_its_code():
    with HTTPError("http://bank/", 402, "Pay", {}, io.BytesIO()) as error:
        again = replayed(error)

    assert (isinstance(again, HTTPError), again.code) == (True, 402)
    assert format_exception(again)[-1].endswith("HTTP Error 402: Pay\n")
    assert getattr(again, "message", "") == ""
    with pytest.raises(StepError, match="'read'"):
        again.read()


def test_a_validation_error_keeps_its_errors():
    with pytest.raises(ValidationError) as raised:
        TypeAdapter(list[PositiveInt]).validate_python([0, "x"])

    assert replayed(raised.value).errors() == raised.value.errors()
    assert str(replayed(raised.value)) == str(raised.value)


def test_a_class_that_each_run_defines_is_found():
    def define():
        class Local(Exception): ...

        return Local

    first, second = define(), define()

    assert isinstance(replayed(first("a")), second)


def test_a_moved_class_is_found_and_nothing_is_imported():
    again = replayed(Refused(detail=1), __name__, "this")

    assert (type(again), "this" in sys.modules) == (Refused, False)


def test_an_unknown_class_is_caught_by_its_bases():
    again = replayed(Refused(detail=1), "Refused", "Gone")

    assert (type(again).__name__, type(again).__bases__) == ("Gone", (ValueError,))
    assert again.detail == 1


@pytest.mark.parametrize("hides", [True, False])
def test_a_validation_error_hides_its_input_if_the_first_did(hides):
    with pytest.raises(ValidationError) as raised:
        TypeAdapter(int, config={"hide_input_in_errors": hides}).validate_python("pass")

    again = replayed(raised.value)

    assert (str(again), again.errors()) == (str(raised.value), raised.value.errors())
