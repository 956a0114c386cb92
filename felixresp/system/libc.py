"""The C library of this process."""

from __future__ import annotations

import ctypes
from functools import cache


@cache
def libc() -> ctypes.CDLL:
    """Load the C library, only once: each handle has reference cycles."""
    return ctypes.CDLL(None, use_errno=True)
