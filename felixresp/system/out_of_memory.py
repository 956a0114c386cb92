"""Recognise an error that a lack of memory caused, and word it."""

from __future__ import annotations

import errno
from typing import Final

NO_MEMORY: Final = "out of memory"
MORE_MEMORY: Final = (
    "raise the memory limit of the process or its container, or lower maxmemory and"
    " cache-max-bytes"
)


def lacks_memory(error: BaseException | None) -> bool:
    """Whether the error, or one that caused it, means that memory ran out."""
    while error is not None:
        if (
            # LMDB has a class of its own by this name.
            type(error).__name__ == "MemoryError"
            or (isinstance(error, OSError) and error.errno == errno.ENOMEM)
            # There was no memory for a new thread's stack.
            or (type(error) is RuntimeError and "can't start new thread" in str(error))
        ):
            return True
        error = error.__cause__
    return False


def describe_error(error: BaseException) -> str:
    """The error's text for a message; for a lack of memory, with the next step."""
    if lacks_memory(error):
        return f"{NO_MEMORY}; {MORE_MEMORY}"
    return str(error) or repr(error)
