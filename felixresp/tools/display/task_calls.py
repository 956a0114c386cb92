"""Show a task job as the call that it stands for: ``send("ann", order=17)``."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Sequence

from felixresp.text.escaping import printable, truncate, whole_characters

CALL_FIELDS = (b"task", b"args", b"kwargs")
_COLUMNS = 400
_TOKEN = re.compile(r'"(?:[^"\\]|\\.)*"?|[{}\[\]:,]|[^\s"{}\[\]:,]+')


def task_call(
    fields: Iterable[tuple[bytes, bytes]], columns: int = _COLUMNS
) -> str | None:
    """Return one escaped line of at most ``columns``; None if this is no task job.
    Values may be cut short or malformed."""
    parts = call_parts(fields, columns)
    return truncate(f"{parts[0]}({parts[1]})", columns) if parts else None


def call_parts(
    fields: Iterable[tuple[bytes, bytes]], columns: int
) -> tuple[str, str] | None:
    """Return the task and the arguments, escaped. Each is whole, or has enough for
    ``columns``."""
    first: dict[bytes, bytes] = {}
    for name, value in fields:
        if name in CALL_FIELDS:
            first.setdefault(name, whole_characters(value[: columns * 8]))
    if not first.get(b"task"):
        return None
    arguments = (
        _arguments(first.get(b"args", b""), "[", "]"),
        _arguments(first.get(b"kwargs", b""), "{", "}"),
    )
    return printable(first[b"task"]), ", ".join(filter(None, arguments))


def _arguments(data: bytes, opening: str, closing: str) -> str:
    """Write the members of a JSON array or object as arguments. Tokens are copied,
    because a list has only the start of a long value, which does not parse."""
    tokens = _TOKEN.findall(data.decode("utf-8", "backslashreplace"))
    if tokens[:1] != [opening]:
        return printable(data)

    is_whole = tokens[-1] == closing and _depth(tokens) == 0
    parts: list[str] = []
    depth = 0

    for token in tokens[1 : -1 if is_whole else None]:
        depth += _depth([token])
        if token == ":" and not depth and parts:
            parts[-1] = parts[-1].strip('"') + "="
        else:
            parts.append(f"{token} " if token in ",:" else _unescaped(token))
    return printable("".join(parts).encode()) + ("" if is_whole else "…")


def _depth(tokens: Sequence[str]) -> int:
    opened = tokens.count("[") + tokens.count("{")
    closed = tokens.count("]") + tokens.count("}")
    return opened - closed


def _unescaped(token: str) -> str:
    """Write ``"\\u00e9"`` as ``"é"``."""
    if "\\u" not in token:
        return token
    try:
        return json.dumps(json.loads(token), ensure_ascii=False).encode().decode()
    except ValueError:  # Cut short, or half of a surrogate pair.
        return token
