"""Snapshots of the objects that a stored exception holds, such as an HTTP response.

Only known fields are read: other attributes may hold credentials, or do I/O.
"""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, NoReturn

from pydantic import BaseModel

from felixresp.tasks.steps.failures.classes import loaded_classes, names_of

ROOM = 32 * 1024  # For the fields of one snapshot, as JSON.
_TEXT_MAX = 1000
_COOKIE = "set-cookie"
_RESPONSE_FIELDS = (
    "status_code", "reason", "reason_phrase", "url",
    "ok", "is_success", "is_error", "is_client_error", "is_server_error",
)  # fmt: skip
_OPERATORS = (
    "eq", "lt", "le", "gt", "ge", "hash", "len", "iter", "contains", "getitem",
    "int", "float",
)  # fmt: skip


def describe(value: object) -> dict[str, Any]:
    """Return what every snapshot keeps. Raises TypeError if the value can have none."""
    # ``is`` and ``match`` would silently tell these from their snapshots.
    if callable(value) or type(value) is object or isinstance(value, Collection):
        raise TypeError(type(value))
    return {
        "class": names_of(value.__class__, object),
        "bool": bool(value),
        "names": list(getattr(value, "__dict__", ())),
    }


def texts(value: object, *, is_plain: bool) -> dict[str, str]:
    """Return ``str`` and ``repr``, if they show no more than the stored fields do."""
    kind = value.__class__
    if not (is_plain or _is_response(kind) or kind.__name__ == "URL"):
        return {}
    both = {"__str__": str(value), "__repr__": repr(value)}
    return {method: text for method, text in both.items() if len(text) <= _TEXT_MAX}


def fields(value: Any) -> Iterator[tuple[str, object]]:
    """Yield the fields of an HTTP response, a dataclass or a pydantic model."""
    if _is_response(value.__class__):
        yield from _response_fields(value)
    elif dataclasses.is_dataclass(value):
        names = (field.name for field in dataclasses.fields(value) if field.repr)
        yield from _read(value, names)
    elif isinstance(value, BaseModel):
        declared = value.__class__.model_fields
        yield from _read(value, (name for name in declared if declared[name].repr))


def _response_fields(response: Any) -> Iterator[tuple[str, object]]:
    yield from _read(response, _RESPONSE_FIELDS)
    pairs = response.headers.items()
    yield "headers", {name: text for name, text in pairs if name.lower() != _COOKIE}
    body = vars(response).get("_content")  # ``content`` would download it.
    if isinstance(body, bytes) and len(body) <= ROOM:
        try:
            yield "json", json.dumps(response.json())
        except ValueError as error:
            yield "json", error
        yield from _read(response, ["text", "content"])


def _read(value: object, names: Iterable[str]) -> Iterator[tuple[str, object]]:
    for name in names:
        with suppress(Exception):
            yield name, getattr(value, name)


def _is_response(kind: type) -> bool:
    """Tell whether this is the response class of requests, httpx or the like."""
    return hasattr(kind, "raise_for_status") and hasattr(kind, "json")


class _Headers(Mapping[str, str]):
    def __init__(self, headers: dict[str, str]) -> None:
        self._headers = headers
        self._by_lower_name = {name.lower(): text for name, text in headers.items()}

    def __getitem__(self, name: str) -> str:
        return self._by_lower_name[name.lower()]

    def __iter__(self) -> Iterator[str]:
        return iter(self._headers)

    def __len__(self) -> int:
        return len(self._headers)

    def __repr__(self) -> str:
        return repr(self._headers)


class _Snapshot:
    """Answers as the object did, or calls ``refuse`` with the attribute that it lacks.

    It is no real instance, because data from the server must not build any class.
    """

    def __init__(
        self,
        description: Mapping[str, Any],
        values: Mapping[str, Any],
        refuse: Callable[[str], NoReturn],
    ) -> None:
        vars(self).update(values)
        self._description = description
        self._refuse = refuse
        if _is_response(self.__class__):
            if isinstance(values.get("headers"), dict):
                self.headers = _Headers(values["headers"])
            if "json" in values:
                self.json = partial(self._json, values["json"])

    def __getattr__(self, name: str) -> NoReturn:
        if not name.startswith("__") and self._may_have_had(name):
            self._refuse(name)
        raise AttributeError(name)

    def _may_have_had(self, name: str) -> bool:
        kind = self.__class__
        is_dynamic = hasattr(kind, "__getattr__")
        return is_dynamic or hasattr(kind, name) or name in self._description["names"]

    def __bool__(self) -> bool:
        return bool(self._description["bool"])

    def __str__(self) -> str:
        return self._text("__str__")

    def __repr__(self) -> str:
        return self._text("__repr__")

    def _text(self, method: str) -> str:
        text: str | None = self._description.get(method)
        return self._refuse(method) if text is None else text

    def _json(self, outcome: str | Exception, **options: Any) -> Any:
        if options:
            self._refuse("json")
        if isinstance(outcome, Exception):
            raise outcome
        return json.loads(outcome)


def rebuild(
    description: Mapping[str, Any],
    values: Mapping[str, Any],
    refuse: Callable[[str], NoReturn],
) -> object:
    """Return the snapshot of an object, with these values of its fields."""
    body: dict[str, Any] = {}
    if classes := loaded_classes(description["class"], object):
        body["__class__"] = kind = classes[-1]  # For ``isinstance``.
        if dataclasses.is_dataclass(kind):  # For ``asdict``.
            body["__dataclass_fields__"] = kind.__dataclass_fields__
    return type("Snapshot", (_Snapshot,), body)(description, values, refuse)


def _refusing(method: str) -> Callable[..., NoReturn]:
    return lambda snapshot, *_: snapshot._refuse(method)


# Python's default for ``==`` would answer False, and so change the task's path.
for _operator in _OPERATORS:
    setattr(_Snapshot, f"__{_operator}__", _refusing(f"__{_operator}__"))
