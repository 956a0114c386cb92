"""Ask the Linux scheduler for short time slices, to lower the server's latency."""

from __future__ import annotations

import ctypes
import os
import platform
import sys
from struct import Struct
from typing import Final

# struct sched_attr: size, policy, flags, nice, priority, slice in ns, and more.
_ATTRIBUTES: Final = Struct("IIQiIQQQII")
# System call numbers of sched_getattr and sched_setattr.
_SYSCALLS: Final = {"x86_64": (315, 314), "aarch64": (275, 274)}
_SLICE_NS: Final = 100_000  # The minimum that Linux allows.
# SCHED_FLAG_RESET_ON_FORK: threads started later do long work and keep the default.
_RESET_ON_FORK: Final = 1


def shorten_slices() -> int:
    """Request short time slices for this thread; return its slice in ns, or 0 if the
    system does not support this.

    Since Linux 6.12, a thread with shorter slices gets the CPU sooner when input
    arrives, and yields it sooner to a thread that it wakes.
    """
    if sys.platform != "linux" or sys.maxsize < 2**32:
        return 0  # The system call numbers are for 64-bit Linux.
    if platform.machine() not in _SYSCALLS:
        return 0
    get, put = _SYSCALLS[platform.machine()]
    call = ctypes.CDLL(None).syscall
    attributes = ctypes.create_string_buffer(_ATTRIBUTES.size)
    if call(get, 0, attributes, _ATTRIBUTES.size, 0):
        return 0
    size, policy, flags, nice, *_ = _ATTRIBUTES.unpack(attributes)
    if policy == os.SCHED_OTHER:
        flags |= _RESET_ON_FORK
        request = _ATTRIBUTES.pack(size, policy, flags, nice, 0, _SLICE_NS, 0, 0, 0, 0)
        call(put, 0, request, 0)
        call(get, 0, attributes, _ATTRIBUTES.size, 0)
    return int(_ATTRIBUTES.unpack(attributes)[5])
