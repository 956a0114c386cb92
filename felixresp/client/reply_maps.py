"""Parse a map reply into a dataclass whose fields have the same names."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import is_dataclass
from functools import cache
from types import UnionType
from typing import Any, get_args, get_origin, get_type_hints

from felixresp.client.errors import ReplyError


def read_map[Data](kind: type[Data], reply: Any) -> Data:
    """Build ``kind`` from a reply. Unknown names are ignored, because a newer server
    may send more; missing fields keep their defaults. Raises ReplyError if the reply
    has an unexpected shape."""
    try:
        return _read_map(kind, reply)
    except AttributeError, TypeError, ValueError:
        msg = "the reply is not in felixresp's format"
        raise ReplyError(msg) from None


def _read_map[Data](kind: type[Data], reply: Any) -> Data:
    by_name = named(reply)
    values = {}
    for field, type_ in _types(kind).items():
        value = by_name.get(field.replace("_", "-"))
        if value is not None:
            values[field] = _read(type_, value)
    return kind(**values)


def named(reply: Any) -> Mapping[str, Any]:
    """Convert a RESP3 map, or RESP2's flat list, to a dict with str keys."""
    if not isinstance(reply, Mapping):
        reply = dict(zip(reply[::2], reply[1::2], strict=True))
    return {_text(name): value for name, value in reply.items()}


_types: Callable[[Any], Mapping[str, Any]] = cache(get_type_hints)


def _read(type_: Any, value: Any) -> Any:
    origin = get_origin(type_)
    inner = get_args(type_)
    if origin is UnionType:  # X | None: the caller has already skipped None.
        return _read(inner[0], value)
    if origin is Sequence:
        return _read_all(inner[0], value)
    if origin is Mapping:
        return {name: _read(inner[1], item) for name, item in named(value).items()}
    if is_dataclass(type_):
        return _read_map(type_, value)  # type: ignore[arg-type]
    return _text(value) if type_ is str else type_(value)


def _read_all(type_: Any, values: Sequence[Any]) -> Sequence[Any]:
    if get_origin(type_) is tuple:  # A flat list of names and values.
        return list(zip(values[::2], values[1::2], strict=True))
    return [_read(type_, item) for item in values]


def _text(value: bytes | str) -> str:
    """Decode text that the server generated. Not for user data: this is lossy."""
    return value if isinstance(value, str) else value.decode("utf-8", "replace")
