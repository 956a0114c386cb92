"""Rebuild an exception that writing.py has stored, to raise it in a later run."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from enum import Enum
from functools import cache
from types import MemberDescriptorType
from typing import Any, NoReturn, cast

from pydantic_core import PydanticCustomError, ValidationError

from felixresp.tasks.errors import StepError
from felixresp.tasks.message import find_job
from felixresp.tasks.steps.failures import snapshots
from felixresp.tasks.steps.failures.classes import STAND_IN, loaded_classes
from felixresp.tasks.steps.failures.writing import COLLECTIONS, SCALARS, message_of


class UnknownAttribute(StepError, AttributeError):
    """Raised for an attribute that is not stored, and may never have existed.

    It is an AttributeError so that ``getattr`` with a default works: Sentry asks every
    exception for a ``message``.
    """


def exception_of(step: str, record: Mapping[str, Any]) -> Exception:
    """Return the exception of a parsed record. Raises StepError."""
    try:
        return _read_exception(record["exception"], step)
    except Exception as error:
        msg = (
            f"the step {step!r} has raised {record['error']!r}, which cannot be raised"
            " again: catch it within the step, and raise an exception of your own"
        )
        raise StepError(msg) from error


def _read(written: Any, step: str) -> Any:
    if not isinstance(written, list):
        return written
    name, data = written

    if name == "enum":
        class_names, value = data
        enum = loaded_classes(class_names, Enum)[-1]
        return enum(_read(value, step))
    if name == "exception":
        return _read_exception(data, step)
    if name == "dict":
        return {_read(key, step): _read(value, step) for key, value in data}
    if name in COLLECTIONS:
        return COLLECTIONS[name](_read(one, step) for one in data)
    return SCALARS[name].read(data)


def _read_exception(data: Mapping[str, Any], step: str) -> Exception:
    """Rebuild an exception from its stored data.

    No ``__init__`` runs: its arguments are unknown.
    """
    if "invalid" in data:
        title, errors = data["invalid"]
        return _validation_error(title, errors, data["message"] or "")

    values, lost = _read_attributes(data, step)
    group = []
    if "group" in data:
        title, members = data["group"]
        group = [title, [_read_exception(one, step) for one in members]]

    kinds = loaded_classes(data["class"], Exception)
    error = None
    if len(kinds) == 1 and not lost:
        with suppress(AttributeError):  # An attribute is read-only.
            error = _instance(kinds[0], group, values)
    if error is None or message_of(error) != data["message"]:
        error = _instance(_stand_in(data, step, values, lost), group, values)

    if "cause" in data:
        with suppress(TypeError):
            object.__setattr__(error, "__cause__", _read_exception(data["cause"], step))
    return error


def _read_attributes(
    data: Mapping[str, Any], step: str
) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the plain attributes, and the others with their snapshots as stored."""
    values = {}
    for name, written in data["attributes"].items():
        if name == "__notes__" or not name.startswith("__"):
            with suppress(LookupError, ValueError):  # A deploy has changed an enum.
                values[name] = _read(written, step)
    lost = {
        name: data.get("snapshots", {}).get(name)
        for name in (*data["lost"], *data["attributes"])
        if name not in values and not name.startswith("__")
    }
    return values, lost


def _read_snapshot(
    data: Mapping[str, Any], step: str, path: str, refuse: Callable[[str], NoReturn]
) -> object:
    if "headers" in data:
        return snapshots.rebuild_headers(data)
    if "collection" in data:
        members = [
            _read_snapshot(member, step, f"{path}[...]", refuse)
            if isinstance(member, dict)
            else _read(member, step)
            for member in data["members"]
        ]
        if data["collection"] == "dict":
            return dict(zip(_read(data["keys"], step), members, strict=True))
        return COLLECTIONS[data["collection"]](members)

    values, lost = _read_attributes(data, step)
    for name, snapshot in lost.items():
        if snapshot:
            values[name] = _read_snapshot(snapshot, step, f"{path}.{name}", refuse)
    return snapshots.rebuild(data, values, lambda name: refuse(f"{path}.{name}"))


def _instance(kind: Any, group: list[Any], values: Mapping[str, object]) -> Exception:
    native = kind  # The closest class whose ``__new__`` is not written in Python.
    while hasattr(native.__new__, "__code__"):
        native = native.__base__
    error: Exception = native.__new__(kind, *group)

    for name, value in values.items():
        slot: Any = getattr(kind, name, None)
        if name != "args" and not isinstance(slot, MemberDescriptorType):
            vars(error)[name] = value
        # An OSError would print a ``filename`` that was set to None.
        elif value is not None or not hasattr(error, name):
            object.__setattr__(error, name, value)
    return error


def _stand_in(
    data: Mapping[str, Any], step: str, stored: Iterable[str], lost: Mapping[str, Any]
) -> type:
    """Return a subclass of the exception's class, with its name and the stored message.

    If that class is not loaded, the stand-in derives from its loaded bases.
    """
    names = data["class"]
    bases: list[Any] = []
    for start in range(len(names)):
        found = loaded_classes(names[start:], Exception)
        bases += [
            one for one in found if not any(one in base.__mro__ for base in bases)
        ]
    module, name = names[0]

    def refuse(attribute: str, kind: type[StepError] = StepError) -> NoReturn:
        job = find_job()
        if job and not job._steps.main:
            # The task has ended, so a hook, such as Sentry's, is inspecting the
            # exception.
            raise AttributeError(attribute)
        msg = (
            f"the attribute {attribute!r} of the {name} from the step {step!r} could"
            " not be stored: read it within the step, and raise an exception with"
            " plain values"
        )
        raise kind(msg)

    @cache  # Return the same object each time, since the task may change a list.
    def snapshot(attribute: str) -> object:
        try:
            return _read_snapshot(lost[attribute], step, attribute, refuse)
        except LookupError, ValueError:  # A deploy has changed an enum.
            refuse(attribute)

    def unknown(error: Exception, attribute: str) -> object:
        if lost.get(attribute):
            return snapshot(attribute)
        if attribute in lost:
            refuse(attribute)
        if attribute.startswith("__") or not hasattr(bases[0], "__getattr__"):
            raise AttributeError(attribute)
        try:
            return bases[0].__getattr__(error, attribute)
        # The base class has looked for a lost attribute in ``__dict__``.
        except KeyError:
            refuse(attribute, UnknownAttribute)

    # These class attributes shadow the bases' slots, which may be read-only.
    body: dict[str, Any] = {one: None for one in stored if one != "args"}
    for one in lost:
        body[one] = property(lambda error, one=one: unknown(error, one))  # type: ignore[misc]
    body |= {
        STAND_IN: lost,
        "__module__": module,
        "__qualname__": name,
        "__str__": lambda _: data["message"] or "",
        "__getattr__": unknown,
    }
    if lost:
        body["__repr__"] = lambda error: f"{type(error).__name__}({data['message']!r})"
    return type(name.rpartition(".")[2], tuple(bases), body)


def _validation_error(
    title: str, errors: list[dict[str, Any]], message: str
) -> ValidationError:
    """Rebuild pydantic's error, which has no subclasses and no attributes."""
    lines: list[Any] = []
    for error in errors:
        line = error | {"loc": tuple(error["loc"]), "input": error.get("input")}
        try:
            ValidationError.from_exception_data(title, [cast(Any, line)])
        except KeyError, TypeError:  # The error's type is not one of pydantic's own.
            line["type"] = PydanticCustomError(
                error["type"], error["msg"], error.get("ctx")
            )
        lines.append(line)

    # Only the message shows whether ``hide_input_in_errors`` was set. It may quote
    # another error's input, so also look for an error that is printed without one.
    hides_input = "input_value=" not in message or any(
        f"[type={error['type']}]" in message for error in errors
    )
    return ValidationError.from_exception_data(title, lines, hide_input=hides_input)
