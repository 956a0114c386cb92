"""Replies in the shapes that tests compare."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any


def as_dict(flat: Sequence[Any]) -> dict[Any, Any]:
    """A map as RESP2 sends it: names and values in turn."""
    return dict(zip(flat[::2], flat[1::2], strict=True))
