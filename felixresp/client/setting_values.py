"""Python's values for the server's settings."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def group_settings_of(keywords: Mapping[str, object]) -> dict[str, Any]:
    """Turn keywords such as ``durable_claims=True`` into XGROUP CONFIG SET's words."""
    return {name.replace("_", "-"): as_word(value) for name, value in keywords.items()}


def int_if_whole(value: Any) -> Any:
    """Return a float such as ``1e6`` as an int, and any other value as it is."""
    return int(value) if isinstance(value, float) and value.is_integer() else value


def as_word(value: object) -> str | bytes | int:
    """Return a Python value as the argument that the server takes for a setting."""
    if isinstance(value, bool):
        return "yes" if value else "no"

    # Send any other type as text: the server's error for a wrong value names the
    # setting, whereas redis-py's error for a wrong type would not.
    value = int_if_whole(value)
    return value if isinstance(value, str | bytes | int) else str(value)
