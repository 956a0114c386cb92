"""What memory the process takes, as the system tells, and giving back what is spare."""

from __future__ import annotations

import ctypes
import os
import resource
import sys
from pathlib import Path
from typing import Final

_PEAK_UNIT: Final = 1 if sys.platform == "darwin" else 1024  # That of ru_maxrss.
_STATM: Final = Path("/proc/self/statm")


def resident_bytes() -> tuple[int, int]:
    """What the process has in memory, and how much of that are files."""
    try:
        _, pages, of_files, *_ = _STATM.read_text().split()
    except OSError:
        return 0, 0
    page_bytes = os.sysconf("SC_PAGE_SIZE")
    return int(pages) * page_bytes, int(of_files) * page_bytes


def peak_bytes() -> int:
    """The most that it ever had there."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * _PEAK_UNIT


def system_bytes() -> int:
    """What the machine has."""
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


def give_back() -> None:
    """glibc gives back only what is free at the end of its heap: one small object there
    keeps all that is before it, until this is called. Other C libraries have no such
    call."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is not None:
        trim(0)
