"""Snapshots of the objects that a stored exception holds, such as an HTTP response.

Only known fields are read: other attributes may hold credentials, or do I/O.
"""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Any, NoReturn

from pydantic import BaseModel

from felixresp.tasks.steps.failures.classes import loaded_classes, names_of

_TEXT_MAX = 1000
_RESPONSE_FIELDS = (
    "status_code", "reason", "reason_phrase", "url",
    "ok", "is_success", "is_error", "is_client_error", "is_server_error",
)  # fmt: skip
_OPERATORS = (
    "eq", "lt", "le", "gt", "ge", "hash", "len", "iter", "contains", "getitem",
    "int", "float",
)  # fmt: skip


def describe(value: object) -> dict[str, Any]:
    """Return what a snapshot keeps besides the fields. The object's code may raise."""
    is_compared_by_identity = callable(value) or type(value) is object
    if is_compared_by_identity or isinstance(value, str | bytes):
        raise TypeError(type(value))
    text = str(value)
    return {
        "class": names_of(value.__class__, object),
        "bool": bool(value),
        "str": text if len(text) <= _TEXT_MAX else None,
        "names": list(getattr(value, "__dict__", ())),
    }


def fields(value: Any) -> Iterator[tuple[str, object]]:
    """Yield the fields of an HTTP response, dataclass, model or named tuple."""
    names: list[str] = []
    if _is_response(value.__class__):
        headers = {name.lower(): text for name, text in value.headers.items()}
        headers.pop("set-cookie", None)
        yield "headers", headers
        names += _RESPONSE_FIELDS
        if isinstance(vars(value).get("_content"), bytes):  # The body has arrived.
            names += "text", "content"
    elif dataclasses.is_dataclass(value):
        names += (field.name for field in dataclasses.fields(value) if field.repr)
    elif isinstance(value, BaseModel):
        declared = value.__class__.model_fields
        names += (name for name, field in declared.items() if field.repr)
    elif isinstance(value, tuple):
        names += getattr(value, "_fields", ())
    for name in names:
        with suppress(Exception):
            yield name, getattr(value, name)


def _is_response(kind: type) -> bool:
    """Tell whether this is the response class of requests, httpx or the like."""
    return hasattr(kind, "raise_for_status") and hasattr(kind, "json")


class _Headers(Mapping[str, str]):
    def __init__(self, by_lower_name: dict[str, str]) -> None:
        self._headers = by_lower_name

    def __getitem__(self, name: str) -> str:
        return self._headers[name.lower()]

    def __iter__(self) -> Iterator[str]:
        return iter(self._headers)

    def __len__(self) -> int:
        return len(self._headers)

    def __repr__(self) -> str:
        return repr(self._headers)


class Snapshot:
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
        self._classes = loaded_classes(description["class"], object)
        if _is_response(self.__class__):
            if isinstance(values.get("headers"), dict):
                self.headers = _Headers(values["headers"])
            if isinstance(values.get("text"), str):
                self.json = lambda **options: json.loads(values["text"], **options)

    @property  # type: ignore[misc]
    def __class__(self) -> type:  # For ``isinstance``.
        kind: type = self._classes[-1] if self._classes else Snapshot
        return kind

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
        text: str | None = self._description["str"]
        return self._refuse("__str__") if text is None else text

    def __repr__(self) -> str:
        return f"<snapshot of {self.__class__.__name__}>"


def _refusing(method: str) -> Callable[..., NoReturn]:
    return lambda snapshot, *_: snapshot._refuse(method)


# Python's default for ``==`` would answer False, and so change the task's path.
for _operator in _OPERATORS:
    setattr(Snapshot, f"__{_operator}__", _refusing(f"__{_operator}__"))
