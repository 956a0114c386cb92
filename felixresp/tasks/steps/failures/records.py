"""An exception as JSON, and the exception that later runs get for it."""

from __future__ import annotations

import json
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import Path
from traceback import format_tb
from types import MemberDescriptorType
from typing import Any, NamedTuple, NoReturn, cast
from uuid import UUID

from pydantic_core import PydanticCustomError, ValidationError

from felixresp.tasks.errors import StepError
from felixresp.tasks.message import running_job
from felixresp.tasks.steps.failures import snapshots
from felixresp.tasks.steps.failures.classes import STAND_IN, loaded_classes, names_of
from felixresp.worker.failures import Failure

_TEXT_MAX = 64 * 1024  # Characters of the message, and of all attributes together.
_TRACE_MAX = 2000
_DEPTH_MAX = 10
_COLLECTIONS = {kind.__name__: kind for kind in (list, tuple, set, frozenset)}


class UnknownAttribute(StepError, AttributeError):
    """The exception may never have had this attribute. So ``getattr`` with a default
    must work: Sentry asks every exception for a ``message``."""


class _Scalar(NamedTuple):
    kind: type
    write: Callable[[Any], Any]
    read: Callable[[Any], Any]


_SCALARS = {
    "bytes": _Scalar(bytes, bytes.hex, bytes.fromhex),
    "decimal": _Scalar(Decimal, str, Decimal),
    "uuid": _Scalar(UUID, str, UUID),
    "path": _Scalar(type(Path()), str, Path),
    "datetime": _Scalar(datetime, str, datetime.fromisoformat),
    "date": _Scalar(date, str, date.fromisoformat),
    "time": _Scalar(time, str, time.fromisoformat),
    "timedelta": _Scalar(
        timedelta, timedelta.total_seconds, lambda seconds: timedelta(seconds=seconds)
    ),
}


def failure_record(error: Exception) -> str:
    trace = "".join(format_tb(error.__traceback__)[1:])[-_TRACE_MAX:]
    record = {
        "error": Failure(error).summary,
        "trace": trace,
        "exception": _write_exception(error, _DEPTH_MAX),
    }
    return json.dumps(record, separators=(",", ":"))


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


# --- writing


def _write_exception(error: Exception, depth: int) -> dict[str, Any]:
    data: dict[str, Any] = {
        "class": names_of(type(error), Exception),
        "message": _message(error),
        **_write_attributes(dict(_attributes(error)), depth),
    }
    lost_before = getattr(type(error), STAND_IN, {})
    data["lost"] += lost_before
    data["snapshots"] |= lost_before
    if isinstance(error, ExceptionGroup):
        members = [_write_exception(one, depth - 1) for one in error.exceptions]
        data["group"] = error.message, members
    elif isinstance(error, ValidationError):
        data["invalid"] = error.title, _validation_errors(error)
    if isinstance(error.__cause__, Exception) and depth > 0:
        data["cause"] = _write_exception(error.__cause__, depth - 1)
    return data


def _write_attributes(
    attributes: Mapping[str, object], depth: int, room: int = _TEXT_MAX
) -> dict[str, Any]:
    """Write the plain attributes, and snapshots of the others, while there is room."""

    def written_if_room(write: Callable[[Any, int], object], value: object) -> object:
        nonlocal room
        written = write(value, depth)
        if (size := len(json.dumps(written))) > room:
            raise ValueError(size)
        room -= size
        return written

    kept = {}
    for name, value in attributes.items():
        with suppress(TypeError, ValueError):
            kept[name] = written_if_room(_write, value)
    lost = [name for name in attributes if name not in kept]
    by_name = {}
    for name in lost:
        with suppress(Exception):
            by_name[name] = written_if_room(_write_snapshot, attributes[name])
    return {"attributes": kept, "lost": lost, "snapshots": by_name}


def _write_snapshot(value: object, depth: int) -> dict[str, Any]:
    description = snapshots.describe(value)
    fields = dict(snapshots.fields(value)) if depth > 0 else {}
    written = _write_attributes(fields, depth - 4, snapshots.ROOM)
    is_plain = bool(fields) and not written["lost"]
    return description | written | snapshots.texts(value, is_plain=is_plain)


def _attributes(error: Exception) -> Iterator[tuple[str, object]]:
    """Yield the exception's attributes, also those in slots, such as ``errno``."""
    yield from vars(error).items()
    if isinstance(error, ExceptionGroup):
        return
    yield "args", vars(BaseException)["args"].__get__(error)
    for kind in type(error).__mro__:
        if kind in (BaseException, AttributeError):  # Tracebacks read their slots.
            continue
        for name, slot in vars(kind).items():
            if isinstance(slot, MemberDescriptorType):
                with suppress(AttributeError):
                    yield name, slot.__get__(error)


def _validation_errors(error: ValidationError) -> list[dict[str, Any]]:
    text = error.json(include_url=False)
    if len(text) > _TEXT_MAX:
        text = error.json(include_url=False, include_context=False, include_input=False)
    return list(json.loads(text)[:1000])


def _message(error: Exception) -> str | None:
    try:
        return str(error)[:_TEXT_MAX]
    except Exception:
        return None


def _write(value: Any, depth: int) -> object:
    """Return a JSON scalar, or a type's name and its data. Raises TypeError."""
    if _is_text(value):
        value = str(value)
    kind = type(value)
    if value is None or kind in (bool, int, float, str):
        return value
    for name, scalar in _SCALARS.items():
        if kind is scalar.kind:
            return name, scalar.write(value)
    if isinstance(value, Enum):
        return "enum", (names_of(kind, Enum), _write(value.value, depth))
    if depth > 0 and isinstance(value, Exception):
        return "exception", _write_exception(value, depth - 2)
    if depth > 0 and kind in (dict, OrderedDict):
        pairs = value.items()
        return "dict", [[_write(one, depth - 1) for one in pair] for pair in pairs]
    if depth > 0 and kind in _COLLECTIONS.values():
        return kind.__name__, [_write(one, depth - 1) for one in value]
    raise TypeError(kind)


def _is_text(value: object) -> bool:
    """Tell whether the value is a string, or one of Django's lazy translations.

    Django's errors hold those.
    """
    kind = type(value)
    is_lazy = kind.__module__ == "django.utils.functional" and hasattr(kind, "lower")
    if is_lazy:
        return bool(str(value))  # A plural is empty until it gets its number.
    return issubclass(kind, str) and not issubclass(kind, Enum)


# --- reading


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
    if name in _COLLECTIONS:
        return _COLLECTIONS[name](_read(one, step) for one in data)
    return _SCALARS[name].read(data)


def _read_exception(data: Mapping[str, Any], step: str) -> Exception:
    """Rebuild an exception from its stored data.

    No ``__init__`` runs: its arguments are unknown.
    """
    if "invalid" in data:
        return _validation_error(*data["invalid"])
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
    if error is None or _message(error) != data["message"]:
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
    data: Mapping[str, Any], step: str, kept: Iterable[str], lost: Mapping[str, Any]
) -> type:
    """Return a subclass of the same name, with the stored message. If the class is not
    loaded, then its bases serve."""
    names = data["class"]
    bases: list[Any] = []
    for start in range(len(names)):
        found = loaded_classes(names[start:], Exception)
        bases += [
            one for one in found if not any(one in base.__mro__ for base in bases)
        ]
    module, name = names[0]

    def refuse(attribute: str, kind: type[StepError] = StepError) -> NoReturn:
        job = running_job.get(None)
        if job and not job._steps.main:  # A hook, such as Sentry's, inspects it.
            raise AttributeError(attribute)
        msg = (
            f"the attribute {attribute!r} of the {name} from the step {step!r} could"
            " not be stored: read it within the step, and raise an exception with"
            " plain values"
        )
        raise kind(msg)

    def unknown(error: Exception, attribute: str) -> object:
        if snapshot := lost.get(attribute):
            return _read_snapshot(snapshot, step, attribute, refuse)
        if attribute in lost:
            refuse(attribute)
        if attribute.startswith("__") or not hasattr(bases[0], "__getattr__"):
            raise AttributeError(attribute)
        try:
            return bases[0].__getattr__(error, attribute)
        except KeyError:  # It has looked for a lost attribute in ``__dict__``.
            refuse(attribute, UnknownAttribute)

    # These hide the slots, which may be read-only.
    body: dict[str, Any] = {one: None for one in kept if one != "args"}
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


def _validation_error(title: str, errors: list[dict[str, Any]]) -> ValidationError:
    """Rebuild pydantic's error, which has no subclasses and no attributes."""
    lines: list[Any] = []
    for error in errors:
        line = error | {"loc": tuple(error["loc"]), "input": error.get("input")}
        try:
            ValidationError.from_exception_data(title, [cast(Any, line)])
        except (KeyError, TypeError):  # Its type is not one of pydantic's own.
            line["type"] = PydanticCustomError(
                error["type"], error["msg"], error.get("ctx")
            )
        lines.append(line)
    return ValidationError.from_exception_data(title, lines)
