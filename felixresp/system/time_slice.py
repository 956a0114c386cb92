"""How the system shares the processor with a server that clients wait for."""

from __future__ import annotations

import ctypes
import os
import platform
import sys
from struct import Struct
from typing import Final

# A struct sched_attr has size, policy, flags, nice, priority, slice in ns, and more.
_ATTRIBUTES: Final = Struct("IIQiIQQQII")
# These are the numbers of sched_getattr and sched_setattr.
_CALLS: Final = {"x86_64": (315, 314), "aarch64": (275, 274)}
_SLICE_NS: Final = 100_000  # Linux gives no shorter one.
# SCHED_FLAG_RESET_ON_FORK spares threads that are begun later: they work for long.
_NOT_FOR_THREADS: Final = 1


def shorten_slices() -> int:
    """Ask for short time slices, for this thread; returns what it has now, in ns.

    From Linux 6.12 on, who has shorter ones gets the processor sooner when something
    comes in, and leaves it sooner to whom it woke. 0 where the system has none.
    """
    if sys.platform != "linux" or sys.maxsize < 2**32:
        return 0  # The numbers of the calls are those of Linux with 64 bits.
    if platform.machine() not in _CALLS:
        return 0
    get, put = _CALLS[platform.machine()]
    call = ctypes.CDLL(None).syscall
    attributes = ctypes.create_string_buffer(_ATTRIBUTES.size)
    if call(get, 0, attributes, _ATTRIBUTES.size, 0):
        return 0
    size, policy, flags, nice, *_ = _ATTRIBUTES.unpack(attributes)
    if policy == os.SCHED_OTHER:
        flags |= _NOT_FOR_THREADS
        wish = _ATTRIBUTES.pack(size, policy, flags, nice, 0, _SLICE_NS, 0, 0, 0, 0)
        call(put, 0, wish, 0)
        call(get, 0, attributes, _ATTRIBUTES.size, 0)
    return int(_ATTRIBUTES.unpack(attributes)[5])
