"""Arguments and results as JSON, converted by their annotations with pydantic."""

from __future__ import annotations

import inspect
import json
from collections.abc import Callable, Mapping, Sequence
from typing import Any, get_type_hints

from pydantic import ConfigDict, PydanticUserError, TypeAdapter, ValidationError

from felixresp.tasks.errors import SerializationError

_CONFIG = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")
_RESULT = "return"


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
            text = adapter.dump_json((value,), warnings=False, by_alias=True)
            (decoded,) = adapter.validate_json(text)
        except ValueError as error:
            raise self._refusal(name, _summary(error)) from None
        if not _is_same(value, decoded):
            problem = (
                f"this {type(value).__name__} would arrive changed, as"
                f" {type(decoded).__name__}; its annotation must name its exact types"
            )
            raise self._refusal(name, problem)
        return text[1:-1].decode()

    def _decode(self, name: str, parsed: object) -> Any:
        try:
            return self._adapter(name).validate_json(json.dumps([parsed]))[0]
        except (ValueError, RecursionError) as error:
            raise self._refusal(name, _summary(error)) from None

    def _adapter(self, name: str) -> TypeAdapter[tuple[Any]]:
        """Built on first use, when the annotation's forward references resolve."""
        if name not in self._adapters:
            try:
                hints = get_type_hints(self._function, include_extras=True)
                # In a tuple, since a model or dataclass takes no config from outside.
                wrapped: Any = tuple.__class_getitem__(hints.get(name, Any))
                self._adapters[name] = TypeAdapter(wrapped, config=_CONFIG)
            except NameError as error:
                problem = f"{error}; import an annotation's types at run time"
                raise self._refusal(name, problem) from None
            except PydanticUserError:
                problem = f"{hints[name]!r} has no JSON form; pass an ID or a dataclass"
                raise self._refusal(name, problem) from None
        return self._adapters[name]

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
        return str(error)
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
    if type(sent) is type(received) and hasattr(sent, "__dict__"):
        return _is_same(vars(sent), vars(received))
    return False
