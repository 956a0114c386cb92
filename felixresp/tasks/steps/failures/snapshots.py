"""Snapshots of the objects that a stored exception holds, such as an HTTP response.

Only known fields are read, and the instance attributes that the task's code names.
Other attributes may hold credentials, and a property may do I/O.
"""

from __future__ import annotations

import dataclasses
import json
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from email.message import Message
from functools import partial
from http.client import HTTPMessage
from inspect import getattr_static
from types import CodeType, MemberDescriptorType
from typing import Any, NoReturn

from pydantic import BaseModel

from felixresp.tasks.steps.failures.classes import loaded_classes, names_of

ROOM = 32 * 1024  # The most characters of JSON for the fields of one snapshot.
_TEXT_MAX = 1000
_SECRET_HEADER = re.compile(r".*(cookie|authorization|api-?key)", re.IGNORECASE)
# Attributes with these names are not stored, even if the task's code mentions them: it
# may mean another object's, as in ``settings.api_key``.
_SECRET_NAME = re.compile(
    r"(api|access|private)_?key|secret|token|passw|credential|auth\b|cookie|header",
    re.IGNORECASE,
)
_RESPONSE_FIELDS = (
    "status_code", "reason", "reason_phrase", "url", "request", "elapsed",
    "ok", "is_success", "is_error", "is_client_error", "is_server_error",
)  # fmt: skip
_REQUEST_FIELDS = "method", "url", "real_url", "path_url"
_URL_FIELDS = "scheme", "host", "port", "path", "fragment"
_OPERATORS = (
    "eq", "lt", "le", "gt", "ge", "hash", "len", "iter", "contains", "getitem",
    "int", "float",
)  # fmt: skip


def names_in(code: CodeType) -> set[str]:
    """Return the names of attributes in a function, and in those that it defines."""
    inner = (one for one in code.co_consts if isinstance(one, CodeType))
    return set(code.co_names).union(*map(names_in, inner))


def describe(value: object) -> dict[str, Any]:
    """Return what every snapshot keeps. Raises TypeError if the value can have none."""
    # These get no snapshot: ``is`` or ``match`` would silently give another answer for
    # the snapshot than for the original.
    is_collection = isinstance(value, Collection) and not _is_request(value)
    if callable(value) or type(value) is object or is_collection:
        raise TypeError(type(value))
    return {
        "class": names_of(value.__class__, object),
        "bool": bool(value),
        "names": list(getattr(value, "__dict__", ())),
    }


def describe_headers(value: Any) -> dict[str, Any]:
    """Return the snapshot of a case-insensitive mapping, and else an empty dict."""
    if not isinstance(value, Mapping | Message):
        return {}
    name = next(iter(value), None)
    if not (isinstance(name, str) and name.swapcase() != name):
        return {}
    if name.swapcase() not in value:
        return {}
    return {"headers": _public_headers(value), "message": isinstance(value, Message)}


def _public_headers(headers: Any) -> dict[str, str]:
    names = (name for name in headers if not _SECRET_HEADER.match(name))
    return {str(name): headers[name] for name in names}


def texts(value: object, *, is_whole: bool) -> dict[str, str]:
    """Return ``str`` and ``repr``, if they show no more than the stored fields do."""
    kind = value.__class__
    has_fields = dataclasses.is_dataclass(kind) or issubclass(kind, BaseModel)
    if not ((is_whole and has_fields) or _is_response(kind) or _is_url(kind)):
        return {}
    both = {"__str__": str(value), "__repr__": repr(value)}
    return {method: text for method, text in both.items() if len(text) <= _TEXT_MAX}


def fields(value: Any, named: Collection[str]) -> Iterator[tuple[str, object]]:
    """Yield the fields of an object of a known kind, and else the named attributes."""
    if _is_response(value.__class__):
        yield from _response_fields(value)
    elif _is_url(value.__class__):
        yield from _read(value, _URL_FIELDS)
    elif dataclasses.is_dataclass(value):
        names = (field.name for field in dataclasses.fields(value) if field.repr)
        yield from _read(value, names)
    elif isinstance(value, BaseModel):
        declared = value.__class__.model_fields
        yield from _read(value, (name for name in declared if declared[name].repr))
    elif _is_request(value):
        for name, field in _read(value, _REQUEST_FIELDS):
            may_be_secret = "?" in str(field) or "@" in str(field)
            if name in named or not may_be_secret:
                yield name, field
    else:
        public = (name for name in named if not _SECRET_NAME.search(name))
        yield from _read(value, (name for name in public if _is_stored(value, name)))


def _is_stored(value: object, name: str) -> bool:
    """Tell whether the object has this attribute at hand, without running code."""
    kind = type(value)
    is_slot = isinstance(getattr_static(kind, name, None), MemberDescriptorType)
    is_django_key = name == "pk" and hasattr(kind, "_meta")
    return is_slot or is_django_key or name in getattr(value, "__dict__", ())


def _response_fields(response: Any) -> Iterator[tuple[str, object]]:
    yield from _read(response, _RESPONSE_FIELDS)
    yield "headers", _public_headers(response.headers)
    # Reading ``content`` could download the body.
    body = vars(response).get("_content")
    if isinstance(body, bytes) and len(body) <= ROOM:
        try:
            yield "json", json.dumps(response.json(), ensure_ascii=False)
        except ValueError as error:
            yield "json", error
        yield "text", (text := response.text)
        is_same = text.encode(errors="replace") == body
        yield ("is_utf8", True) if is_same else ("content", body)


def _read(value: object, names: Iterable[str]) -> Iterator[tuple[str, object]]:
    for name in names:
        with suppress(Exception):
            yield name, getattr(value, name)


def _is_response(kind: type) -> bool:
    """Tell whether this is the response class of requests, httpx or the like."""
    return hasattr(kind, "raise_for_status") and hasattr(kind, "json")


def _is_request(value: object) -> bool:
    """Tell whether this is an HTTP request, whose headers and body may be secret."""
    kind = type(value)
    is_row = hasattr(kind, "_meta") or hasattr(kind, "__table__")  # Django, SQLAlchemy.
    found = (getattr_static(value, name, None) for name in ("method", "url", "headers"))
    return not is_row and all(attribute is not None for attribute in found)


def _is_url(kind: type) -> bool:
    """Tell whether this is the class of httpx, yarl or the like."""
    return kind.__name__ == "URL"


def rebuild_headers(description: Mapping[str, Any]) -> object:
    if not description["message"]:
        return _Headers(description["headers"])
    message = HTTPMessage()  # This class returns None for a missing header.
    for name, text in description["headers"].items():
        message[name] = text
    return message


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
    """Stands in for an object. Calls ``refuse`` for any attribute that was lost.

    It is not a real instance, because data from the server must not construct arbitrary
    classes.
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
            if values.get("is_utf8") and "text" in values:
                self.content = values["text"].encode()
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
        # ``isinstance`` checks ``__class__`` too.
        body["__class__"] = kind = classes[-1]
        if dataclasses.is_dataclass(kind):  # ``asdict`` needs the dataclass's fields.
            body["__dataclass_fields__"] = kind.__dataclass_fields__
    return type("Snapshot", (_Snapshot,), body)(description, values, refuse)


def _refusing(method: str) -> Callable[..., NoReturn]:
    return lambda snapshot, *_: snapshot._refuse(method)


# Make these operators raise. Python's default for ``==`` would answer False, and so
# change the task's path.
for _operator in _OPERATORS:
    setattr(_Snapshot, f"__{_operator}__", _refusing(f"__{_operator}__"))
