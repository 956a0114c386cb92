"""The results of steps, whose functions often have no annotation."""

from __future__ import annotations

import json
from collections.abc import Callable, Hashable, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any

from pydantic_core import to_json

from felixresp.tasks.codec import RESULT, Codec, hints, typed, values
from felixresp.tasks.codec.changes import change_of
from felixresp.tasks.errors import SerializationError

_CACHED_MAX = 512


class ResultCodec(Codec):
    """Stores the types that an annotation leaves open beside the value.

    Each run makes one for each step that it replays, so they share their validators.
    """

    def __init__(self, function: Callable[..., object], name: str) -> None:
        super().__init__(function, name)
        with suppress(TypeError):  # The annotation may be unhashable.
            self._types = _shared_types(hints.cache_key(function, RESULT))

    def encode_result(self, value: object) -> str:
        known = self._type(RESULT)
        if known.is_any:
            try:
                return _plain_json(value) or _with_types(value)
            except typed.UnknownType as error:
                return self._encode_unknown(value, str(error))
            except (ValueError, RecursionError):
                return super().encode_result(value)  # It explains the refusal.
        try:
            return super().encode_result(value)
        except SerializationError:
            if self._fits(value):  # As a date does in a dict[str, Any].
                with suppress(TypeError, ValueError, RecursionError):
                    return _with_types(value)
            raise

    def decode_result(self, record: Mapping[str, Any]) -> Any:
        is_any = self._type(RESULT).is_any
        if is_any or "types" in record:
            try:
                value = typed.load(record["return_value"], record.get("types"))
            except Exception as error:
                problem = f"its stored types cannot be read: {error!r:.300}"
                raise self._refusal(RESULT, problem) from None
            if is_any or self._fits(value):  # A deploy may add an annotation.
                return value
        return super().decode_result(record)

    def _encode_unknown(self, value: object, kind: str) -> str:
        """Encode a value that has another class in it, if it equals plain JSON."""
        try:
            return super().encode_result(value)
        except SerializationError:
            if self._type(RESULT).unresolved:
                raise
        problem = (
            f"a {kind} cannot be stored without its type; call a function with a return"
            " annotation, or return a plain value or an ID"
        )
        raise self._refusal(RESULT, problem)

    def _fits(self, value: object) -> bool:
        """Tell whether the annotation allows the value as it is."""
        adapter = self._type(RESULT).adapter
        try:
            (checked,) = adapter.validate_python((value,), strict=True)
            return not change_of(value, checked)
        except Exception:  # A validator may raise anything.
            return False


@lru_cache(_CACHED_MAX)
def _shared_types(_: Hashable) -> dict[str, Any]:
    return {}


def _plain_json(value: object) -> str:
    """Return JSON that is read as exactly this value, or "". It needs no walk."""
    with suppress(TypeError, ValueError):
        if form := values.builtin_form(value):
            text = to_json(value, inf_nan_mode="null").decode()
            if values.builtin_form(json.loads(text)) == form:
                return text
    return ""


def _with_types(value: object) -> str:
    """Return what follows ``"return_value":``. Raises UnknownType or ValueError."""
    data, types = typed.dump(value)
    text = to_json(data).decode()
    if change := change_of(value, typed.load(json.loads(text), types)):
        raise ValueError(change)
    return f'{text},"types":{to_json(types).decode()}' if types else text
