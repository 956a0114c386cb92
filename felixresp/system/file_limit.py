"""The limit on open files (RLIMIT_NOFILE), and how many clients it allows."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from felixresp.system.support import IS_POSIX

if IS_POSIX:
    import resource

# Descriptors for the journal, the database, the listeners and temporary files.
_RESERVED: Final = 64
# Descriptors always left free for the store; at most a quarter of the limit.
_SPARE: Final = 32
_OPEN_MAX: Final = 10_240  # What macOS always allows.


def raise_file_limit(wanted: int) -> int:
    """Raise the limit for ``wanted`` clients as far as permitted; return how many can
    connect without taking the descriptors that the journal needs."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = wanted + _RESERVED
    if soft == resource.RLIM_INFINITY or soft >= needed:
        return wanted

    highest = needed if hard == resource.RLIM_INFINITY else min(needed, hard)
    # macOS reports no hard limit, but has one: kern.maxfilesperproc.
    for limit in (highest, min(highest, _OPEN_MAX)):
        if limit > soft:
            with suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
                soft = limit
    return min(wanted, max(soft - _RESERVED, 1))


def has_spare_fds(descriptor: int) -> bool:
    """Whether enough descriptors remain for the store. ``descriptor`` is a new
    client's, and so was the lowest free number."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return soft == resource.RLIM_INFINITY or descriptor < soft - min(_SPARE, soft // 4)
