"""From a map that a server answers to a class with fields of the same names."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import is_dataclass
from functools import cache
from types import UnionType
from typing import Any, TypeVar, get_args, get_origin, get_type_hints

from felixresp.client.errors import ReplyError

_Data = TypeVar("_Data")


def read_map(kind: type[_Data], reply: Any) -> _Data:
    """Names that are no fields are left out, as a later server may tell more; a field
    without a value keeps its default. Raises Refused for a reply of another form."""
    try:
        return _read_map(kind, reply)
    except (AttributeError, TypeError, ValueError):
        msg = "the answer is not like one of felixresp"
        raise ReplyError(msg) from None


def _read_map(kind: type[_Data], reply: Any) -> _Data:
    told, values = named(reply), {}
    for field, type_ in _types(kind).items():
        value = told.get(field.replace("_", "-"))
        if value is not None:
            values[field] = _read(type_, value)
    return kind(**values)


def named(reply: Any) -> Mapping[str, Any]:
    """The values by their names. RESP2 has a map as names and values in a row."""
    if not isinstance(reply, Mapping):
        reply = dict(zip(reply[::2], reply[1::2], strict=True))
    return {_text(name): value for name, value in reply.items()}


_types: Callable[[Any], Mapping[str, Any]] = cache(get_type_hints)


def _read(type_: Any, value: Any) -> Any:
    origin, inner = get_origin(type_), get_args(type_)
    if origin is UnionType:  # It may be None, and then nobody asks.
        return _read(inner[0], value)
    if origin is Sequence:
        return _read_all(inner[0], value)
    if origin is Mapping:
        return {name: _read(inner[1], one) for name, one in named(value).items()}
    if is_dataclass(type_):
        return _read_map(type_, value)  # type: ignore[arg-type]
    return _text(value) if type_ is str else type_(value)


def _read_all(type_: Any, values: Sequence[Any]) -> Sequence[Any]:
    if get_origin(type_) is tuple:  # They are names and values in a row.
        return list(zip(values[::2], values[1::2], strict=True))
    return [_read(type_, one) for one in values]


def _text(value: bytes | str) -> str:
    """Of what the server itself worded."""
    return value if isinstance(value, str) else value.decode("utf-8", "replace")
