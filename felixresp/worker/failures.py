"""A handler's exception: the reason to store, and whether to retry the job."""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import Any

ExceptionTypes = type[BaseException] | tuple[type[BaseException], ...]

_REASON_BYTES = 1024  # XNACK refuses a longer reason.
_log = logging.getLogger("felixresp.worker")


class Failure:
    def __init__(self, error: BaseException) -> None:
        self.error = error
        self._causes = _causes(error)
        text = _describe(error)
        if isinstance(error, BaseExceptionGroup):
            text += ": " + "; ".join(map(_describe, self._causes))
        truncated = text.encode("utf-8", "backslashreplace")[:_REASON_BYTES]
        self.reason = truncated.decode("utf-8", "ignore").encode()

    def is_one_of(self, types: ExceptionTypes) -> bool:
        """Whether the error matches. An exception group does if all its leaves do."""
        return issubclass(type(self.error), types) or all(
            issubclass(type(cause), types) for cause in self._causes
        )

    def log(self, stream: str, id_: str) -> None:
        error = self.error
        trace = type(error), error, error.__traceback__
        warn("%s %s failed", stream, id_, exc_info=trace)


def warn(message: str, *values: object, exc_info: Any = None) -> None:
    # Logging raises if a handler closed stderr, or its exception cannot be printed.
    with suppress(BaseException):
        _log.warning(message, *values, exc_info=exc_info)


def _causes(error: BaseException) -> list[BaseException]:
    """Return the leaves of nested exception groups, or the exception itself."""
    causes, stack = [], [error]
    while stack:
        error = stack.pop()
        if isinstance(error, BaseExceptionGroup):
            stack.extend(reversed(error.exceptions))
        else:
            causes.append(error)
    return causes


def _describe(error: BaseException) -> str:
    name = type(error).__name__
    try:
        text = str(error)[:_REASON_BYTES]
    except BaseException:
        text = "<str() failed>"
    return f"{name}: {text}" if text else name
