"""Arguments and results as JSON, converted by their annotations with pydantic."""

from __future__ import annotations

import inspect
import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields, is_dataclass
from datetime import datetime
from typing import Any, Never, NoReturn, get_type_hints

from pydantic import ConfigDict, PydanticUserError, TypeAdapter, ValidationError

from felixresp.tasks.errors import SerializationError

_CONFIG = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")
_RESULT = "return"
_ADVICE = "use a plain value, an ID or a dataclass"


class Codec:
    """Converts the calls of one function. Its methods raise SerializationError."""

    def __init__(self, function: Callable[..., object], name: str) -> None:
        self._function = function
        self._name = name
        self._signature = inspect.signature(function)
        self._adapters: dict[str, TypeAdapter[tuple[Any]]] = {}

    def encode_call(
        self, args: Sequence[object], kwargs: Mapping[str, object]
    ) -> tuple[str, str]:
        """Return a JSON array and a JSON object."""
        listed, named = self._convert(self._encode, args, kwargs)
        members = (f"{json.dumps(key)}:{text}" for key, text in named.items())
        return f"[{','.join(listed)}]", f"{{{','.join(members)}}}"

    def decode_call(self, args: str, kwargs: str) -> tuple[list[Any], dict[str, Any]]:
        listed, named = _parse("args", args, list), _parse("kwargs", kwargs, dict)
        return self._convert(self._decode, listed, named)

    def check_result(self) -> None:
        """Refuse a return annotation that no result could meet."""
        self._adapter(_RESULT)

    def encode_result(self, value: object) -> str:
        return self._encode(_RESULT, value)

    def decode_result(self, parsed: object) -> Any:
        return self._decode(_RESULT, parsed)

    def _convert(
        self,
        convert: Callable[[str, Any], Any],
        args: Sequence[object],
        kwargs: Mapping[str, object],
    ) -> tuple[list[Any], dict[str, Any]]:
        """Apply ``convert`` to each value, with the name of its parameter."""
        try:
            bound = self._signature.bind(*args, **kwargs)
        except TypeError as error:
            msg = f"{self._name}: {error}"
            raise SerializationError(msg) from None
        names: list[str] = []
        extra: dict[str, str] = {}
        for name, value in bound.arguments.items():
            kind = self._signature.parameters[name].kind
            if kind is inspect.Parameter.VAR_KEYWORD:
                extra = dict.fromkeys(value, name)
            elif kind is inspect.Parameter.VAR_POSITIONAL:
                names += [name] * len(value)
            else:
                names.append(name)
        return (
            [convert(name, value) for name, value in zip(names, args, strict=False)],
            {key: convert(extra.get(key, key), item) for key, item in kwargs.items()},
        )

    def _encode(self, name: str, value: object) -> str:
        adapter = self._adapter(name)
        try:
            text = adapter.dump_json(
                (value,), warnings=False, by_alias=True, round_trip=True
            )
            (decoded,) = adapter.validate_json(text)
            is_same = _is_same(value, decoded)
        except (ValueError, PydanticUserError) as error:
            raise self._refusal(name, _summary(error)) from None
        if is_same:
            return text[1:-1].decode()
        sent, received = type(value).__name__, type(decoded).__name__
        how = "with other contents" if sent == received else f"as {received}"
        problem = f"this {sent} would arrive {how}; make value and annotation agree"
        raise self._refusal(name, problem)

    def _decode(self, name: str, parsed: object) -> Any:
        try:
            return self._adapter(name).validate_json(json.dumps([parsed]))[0]
        except (ValueError, RecursionError) as error:
            raise self._refusal(name, _summary(error)) from None

    def _adapter(self, name: str) -> TypeAdapter[tuple[Any]]:
        """Built on first use, when the annotation's forward references resolve."""
        if name in self._adapters:
            return self._adapters[name]
        try:
            hint = get_type_hints(self._function, include_extras=True).get(name, Any)
        except Exception as error:
            msg = f"{self._name}: {error}; import an annotation's types at run time"
            raise SerializationError(msg) from None
        # In a tuple, since a model or dataclass takes no config from outside.
        wrapped: Any = tuple.__class_getitem__(
            Any if hint in (Never, NoReturn) else hint
        )
        try:
            adapter = self._adapters[name] = TypeAdapter(wrapped, config=_CONFIG)
        except (PydanticUserError, NameError) as error:
            problem = _summary(error)
            if getattr(error, "code", "") == "schema-for-unknown-type":
                problem = f"{hint!r} has no JSON form; {_ADVICE}"
            raise self._refusal(name, problem) from None
        return adapter

    def _refusal(self, name: str, problem: str) -> SerializationError:
        what = "the result" if name == _RESULT else f"the argument {name!r}"
        return SerializationError(f"{what} of {self._name}: {problem}")


def _parse(field: str, text: str, expected: type[Any]) -> Any:
    try:
        parsed = json.loads(text)
    except (ValueError, RecursionError) as error:
        msg = f"the field {field} is not JSON: {error}"
        raise SerializationError(msg) from None
    if not isinstance(parsed, expected):
        kind = "array" if expected is list else "object"
        msg = f"the field {field} is not a JSON {kind}"
        raise SerializationError(msg)
    return parsed


def _summary(error: Exception) -> str:
    if not isinstance(error, ValidationError):
        text = str(error).partition("\n")[0]
        return f"{text}; {_ADVICE}" if "unknown type" in text else text
    first = error.errors()[0]
    path = ".".join(map(str, first["loc"][1:]))
    return f"{path}: {first['msg']}" if path else first["msg"]


def _is_same(sent: object, received: object) -> bool:
    """Equality, except that a tuple may become a list, and that a class needs no
    ``__eq__``."""
    if sent == received:
        return True
    if isinstance(sent, list | tuple) and isinstance(received, list | tuple):
        return len(sent) == len(received) and all(map(_is_same, sent, received))
    if isinstance(sent, Mapping) and isinstance(received, Mapping):
        return sent.keys() == received.keys() and all(
            _is_same(value, received[key]) for key, value in sent.items()
        )
    if isinstance(sent, datetime) and isinstance(received, datetime):
        # In the hour that the end of summer time repeats, == is false across zones.
        return sent.isoformat() == received.isoformat()
    is_object = is_dataclass(sent) or hasattr(sent, "__dict__")
    if is_object and type(sent) is type(received):
        return _is_same(_attributes(sent), _attributes(received))
    return False


def _attributes(value: Any) -> dict[str, Any]:
    if is_dataclass(value):  # It may have slots.
        return {field.name: getattr(value, field.name) for field in fields(value)}
    return dict(vars(value))
