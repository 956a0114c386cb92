"""How many files the system lets the process open, and so how many clients."""

from __future__ import annotations

import resource
from typing import Final

# The journal, the database, the listeners, and what comes and goes need these.
_RESERVED: Final = 64
# So many are left to the store, whatever took the others. Of few it is a quarter.
_LAST: Final = 32


def raise_file_limit(wanted: int) -> int:
    """So many of them can connect: clients must never take the descriptors that the
    journal needs. The limit is raised as far as it may be."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = wanted + _RESERVED
    if soft == resource.RLIM_INFINITY or soft >= needed:
        return wanted
    soft = needed if hard == resource.RLIM_INFINITY else min(needed, hard)
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    return min(wanted, max(soft - _RESERVED, 1))


def has_spare_fds(descriptor: int) -> bool:
    """Whether the store has enough beside this one, which was the lowest free number
    when the client came."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return soft == resource.RLIM_INFINITY or descriptor < soft - min(_LAST, soft // 4)
