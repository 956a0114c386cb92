"""The limit on open files (RLIMIT_NOFILE), and how many clients it allows."""

from __future__ import annotations

import resource
from typing import Final

# Descriptors for the journal, the database, the listeners and temporary files.
_RESERVED: Final = 64
# Descriptors always left free for the store; at most a quarter of the limit.
_SPARE: Final = 32


def raise_file_limit(wanted: int) -> int:
    """Raise the limit for ``wanted`` clients as far as permitted; return how many can
    connect without taking the descriptors that the journal needs."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = wanted + _RESERVED
    if soft == resource.RLIM_INFINITY or soft >= needed:
        return wanted
    soft = needed if hard == resource.RLIM_INFINITY else min(needed, hard)
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    return min(wanted, max(soft - _RESERVED, 1))


def has_spare_fds(descriptor: int) -> bool:
    """Whether enough descriptors remain for the store. ``descriptor`` is a new
    client's, and so was the lowest free number."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return soft == resource.RLIM_INFINITY or descriptor < soft - min(_SPARE, soft // 4)
