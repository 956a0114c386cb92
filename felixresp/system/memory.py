"""Memory usage as the OS reports it, and returning free memory to the OS."""

from __future__ import annotations

import ctypes
import os
import resource
import sys
from pathlib import Path
from typing import Final

_PEAK_UNIT: Final = 1 if sys.platform == "darwin" else 1024  # Of ru_maxrss.
_STATM: Final = Path("/proc/self/statm")


def resident_bytes() -> tuple[int, int]:
    """The resident set size, and the part of it that is backed by files."""
    try:
        _, pages, file_pages, *_ = _STATM.read_text().split()
    except OSError:
        return 0, 0
    page_bytes = os.sysconf("SC_PAGE_SIZE")
    return int(pages) * page_bytes, int(file_pages) * page_bytes


def peak_bytes() -> int:
    """The peak resident set size."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * _PEAK_UNIT


def system_bytes() -> int:
    """The machine's physical memory."""
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


def trim_heap() -> None:
    """Return free heap pages to the OS with glibc's malloc_trim, if available. By
    itself glibc shrinks only the end of its heap, so one small object there pins
    everything below it."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is not None:
        trim(0)
