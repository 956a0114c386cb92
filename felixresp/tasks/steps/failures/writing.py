"""Write an exception as JSON. reading.py rebuilds it for later runs."""

from __future__ import annotations

import json
from collections import OrderedDict
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import Path
from traceback import format_tb
from types import MemberDescriptorType
from typing import Any, NamedTuple
from uuid import UUID

from pydantic_core import ValidationError

from felixresp.tasks.steps.failures import snapshots
from felixresp.tasks.steps.failures.classes import STAND_IN, names_of
from felixresp.worker.failures import Failure

# The most characters for the message, and for all attributes together.
_TEXT_MAX = 64 * 1024
_TRACE_MAX = 2000
_DEPTH_MAX = 10
# The most members of collections that one record may visit. A size limit is not enough:
# a size is known only after writing, and the work of writing grows exponentially if
# objects refer to each other.
_WORK_MAX = 100_000
_OBJECT_WORK = 10  # An object counts as ten members.
COLLECTIONS = {kind.__name__: kind for kind in (list, tuple, set, frozenset)}


class _Scalar(NamedTuple):
    kind: type
    write: Callable[[Any], Any]
    read: Callable[[Any], Any]


SCALARS = {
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


def failure_record(error: Exception, named: Collection[str] = ()) -> str:
    """Return the JSON record of a step's failure.

    ``named`` has the attributes that the task's code may read from other objects.
    """
    trace = "".join(format_tb(error.__traceback__)[1:])[-_TRACE_MAX:]
    record = {
        "error": Failure(error).summary,
        "trace": trace,
        "exception": _Writer(named).exception(error, _DEPTH_MAX),
    }
    return json.dumps(record, separators=(",", ":"))


class _SizeBudget:
    def __init__(self, characters: int) -> None:
        self._left = characters

    def take(self, written: object) -> object:
        """Return the argument. Raises ValueError if it does not fit."""
        size = len(json.dumps(written, ensure_ascii=False))
        if size > self._left:
            raise ValueError(size)
        self._left -= size
        return written


class _Writer:
    def __init__(self, named: Collection[str]) -> None:
        self._named = named
        self._work_left = _WORK_MAX
        self._path: set[int] = set()  # The IDs of the objects that are being written.

    @contextmanager
    def _visiting(self, value: object, work: int) -> Iterator[None]:
        """Count the work of writing a value.

        Raises ValueError for a cycle or too much work. The attribute is then not
        stored.
        """
        if id(value) in self._path or work > self._work_left:
            raise ValueError(work)
        self._work_left -= work
        self._path.add(id(value))
        try:
            yield
        finally:
            self._path.remove(id(value))

    def exception(self, error: Exception, depth: int) -> dict[str, Any]:
        attributes = dict(_attributes(error))
        data: dict[str, Any] = {
            "class": names_of(type(error), Exception),
            "message": message_of(error),
            **self._attributes(attributes, depth, _SizeBudget(_TEXT_MAX)),
        }

        lost_before = getattr(type(error), STAND_IN, {})
        data["lost"] += lost_before
        data["snapshots"] |= lost_before

        if isinstance(error, ExceptionGroup):
            members = [self.exception(one, depth - 1) for one in error.exceptions]
            data["group"] = error.message, members
        elif isinstance(error, ValidationError):
            data["invalid"] = error.title, _validation_errors(error)
        if isinstance(error.__cause__, Exception) and depth > 0:
            data["cause"] = self.exception(error.__cause__, depth - 1)
        return data

    def _attributes(
        self, attributes: Mapping[str, object], depth: int, budget: _SizeBudget
    ) -> dict[str, Any]:
        """Write plain attributes, then snapshots of the others, while there is room."""
        plain = {}
        for name, value in attributes.items():
            with suppress(TypeError, ValueError):
                plain[name] = budget.take(self._plain(value, depth))

        lost = [name for name in attributes if name not in plain]
        by_name = {}
        # Write ``args`` last: it often repeats the other attributes, and is read less
        # often.
        for name in sorted(lost, key=lambda name: name == "args"):
            with suppress(Exception):
                by_name[name] = budget.take(self._snapshot(attributes[name], depth))
        return {"attributes": plain, "lost": lost, "snapshots": by_name}

    def _snapshot(self, value: Any, depth: int) -> dict[str, Any]:
        if depth > 0 and type(value) in (list, tuple, dict):
            with self._visiting(value, len(value)):
                return self._collection(value, depth - 1)
        if depth == _DEPTH_MAX and (headers := snapshots.describe_headers(value)):
            # Only at the top level: deeper headers may be a client's, with its
            # credentials.
            return headers

        with self._visiting(value, _OBJECT_WORK):
            description = snapshots.describe(value)
            fields = dict(snapshots.fields(value, self._named)) if depth > 0 else {}
            written = self._attributes(fields, depth - 4, _SizeBudget(snapshots.ROOM))
        is_whole = bool(fields) and not written["lost"]
        return description | written | snapshots.texts(value, is_whole=is_whole)

    def _collection(self, value: Any, depth: int) -> dict[str, Any]:
        """Write a collection of which some members need snapshots."""
        budget = _SizeBudget(_TEXT_MAX)
        members = []
        for member in value.values() if type(value) is dict else value:
            try:
                written = self._plain(member, depth)
            except TypeError:
                written = self._snapshot(member, depth)
            members.append(budget.take(written))
        keys = self._plain(list(value), depth) if type(value) is dict else None
        return {"collection": type(value).__name__, "members": members, "keys": keys}

    def _plain(self, value: Any, depth: int) -> object:
        """Return a JSON scalar, or a type's name and its data. Raises TypeError."""
        if _is_text(value):
            value = str(value)

        kind = type(value)
        if value is None or kind in (bool, int, float, str):
            return value
        for name, scalar in SCALARS.items():
            if kind is scalar.kind:
                return name, scalar.write(value)
        if isinstance(value, Enum):
            return "enum", (names_of(kind, Enum), self._plain(value.value, depth))

        if depth > 0 and isinstance(value, Exception):
            with self._visiting(value, _OBJECT_WORK):
                return "exception", self.exception(value, depth - 2)
        if depth > 0 and kind in (dict, OrderedDict):
            with self._visiting(value, len(value)):
                return "dict", [
                    [self._plain(one, depth - 1) for one in pair]
                    for pair in value.items()
                ]
        if depth > 0 and kind in COLLECTIONS.values():
            with self._visiting(value, len(value)):
                return kind.__name__, [self._plain(one, depth - 1) for one in value]
        raise TypeError(kind)


def _attributes(error: Exception) -> Iterator[tuple[str, object]]:
    """Yield the exception's attributes, also those in slots, such as ``errno``."""
    yield from vars(error).items()
    if isinstance(error, ExceptionGroup):
        return
    yield "args", vars(BaseException)["args"].__get__(error)
    for kind in type(error).__mro__:
        # Skip these two classes: Python reads their slots to print a traceback.
        if kind in (BaseException, AttributeError):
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


def message_of(error: Exception) -> str | None:
    try:
        return str(error)[:_TEXT_MAX]
    except Exception:
        return None


def _is_text(value: object) -> bool:
    """Tell whether the value is a string, or one of Django's lazy translations.

    Django's errors hold those.
    """
    kind = type(value)
    is_lazy = kind.__module__ == "django.utils.functional" and hasattr(kind, "lower")
    if is_lazy:
        return bool(str(value))  # A plural is empty until it gets its number.
    return issubclass(kind, str) and not issubclass(kind, Enum)
