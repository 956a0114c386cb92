"""``--json``: serialize dataclasses as one line, with their field names as keys.

Bytes become a string if they are UTF-8, and otherwise ``{"hex": "8950"}``.
"""

from __future__ import annotations

import json
from dataclasses import fields, is_dataclass
from typing import Any


def json_line(data: Any, **more: Any) -> str:
    """Serialize as ASCII only, which is safe to print to a terminal. ``more`` adds keys
    to an object."""
    plain = _plain(data)
    return json.dumps(plain | _plain(more) if more else plain, allow_nan=False)


def _plain(data: Any) -> Any:
    if isinstance(data, bytes):
        try:
            return data.decode()
        except UnicodeDecodeError:
            return {"hex": data.hex()}

    if is_dataclass(data):
        return {one.name: _plain(getattr(data, one.name)) for one in fields(data)}
    if hasattr(data, "_asdict"):
        data = data._asdict()
    if isinstance(data, dict):
        return {name: _plain(value) for name, value in data.items()}
    if isinstance(data, list | tuple):
        return [_plain(one) for one in data]
    return data
