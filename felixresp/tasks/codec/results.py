"""The results of steps, whose functions often have no annotation."""

from __future__ import annotations

import json
from collections import deque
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
    """Encodes a step's result, with the types that its annotation does not tell.

    Each run makes a codec for each step that it replays, so the codecs of one function
    share their validators.
    """

    def __init__(self, function: Callable[..., object], name: str) -> None:
        super().__init__(function, name)
        with suppress(TypeError):  # The annotation may be unhashable.
            key: Hashable = type(self).__name__, hints.cache_key(function, RESULT)
            self._types = _shared_types(key)

    def encode_result(self, value: object) -> str:
        known = self._type(RESULT)
        if known.is_any:
            try:
                return _plain_json(value) or self._with_types(value)
            except typed.UnknownType as error:
                return self._encode_unknown(value, str(error))
            except ValueError, RecursionError:
                # The base class raises an error that explains the problem.
                return super().encode_result(value)

        try:
            return super().encode_result(value)
        except SerializationError:
            # The annotation allows the value, but does not tell its types, as for a
            # date in a dict[str, Any].
            if self._fits(value):
                with suppress(TypeError, ValueError, RecursionError):
                    return self._with_types(value)
            raise

    def decode_result(self, record: Mapping[str, Any]) -> Any:
        is_any = self._type(RESULT).is_any
        if is_any or "types" in record:
            try:
                data, types = record["return_value"], record.get("types")
                value = typed.load(data, types, self._load_other)
            except SerializationError:
                raise
            except Exception as error:
                problem = f"its stored types cannot be read: {error!r:.300}"
                raise self._refusal(RESULT, problem) from None
            # Check the value: a deploy may have added the annotation since the step
            # ran.
            if is_any or self._fits(value):
                return value
        return super().decode_result(record)

    def _with_types(self, value: object) -> str:
        """Return what follows ``"return_value":``. Raises UnknownType or ValueError."""
        # Values of other classes go through the check below as they are, since a
        # decoded copy need not equal its original.
        others: deque[object] = deque()

        def dump_other(other: object) -> tuple[Any, typed.Types]:
            others.append(other)
            return self._dump_other(other)

        data, types = typed.dump(value, dump_other)
        text = to_json(data).decode()
        loaded = typed.load(json.loads(text), types, lambda *_: others.popleft())
        if change := change_of(value, loaded):
            raise ValueError(change)
        return f'{text},"types":{to_json(types).decode()}' if types else text

    def _dump_other(self, value: object) -> tuple[Any, typed.Types]:
        """Dump a value whose class ``typed`` lacks. A subclass may know it."""
        raise typed.UnknownType(type(value).__name__)

    def _load_other(self, data: Any, types: list[Any]) -> Any:  # noqa: ARG002
        raise KeyError(types[0])

    def _encode_unknown(self, value: object, kind: str) -> str:
        """Encode a value that contains an unknown class, if it equals plain JSON."""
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
    """Return JSON that decodes to exactly this value, or "" if there is none.

    This is a fast path: it does not walk the value in Python.
    """
    with suppress(TypeError, ValueError):
        if form := values.builtin_form(value):
            text = to_json(value, inf_nan_mode="null").decode()
            if values.builtin_form(json.loads(text)) == form:
                return text
    return ""
