"""A handler's exception: the reason to store, and whether to retry the job."""

from __future__ import annotations

import logging
from contextlib import suppress
from functools import cached_property
from traceback import format_exception
from typing import Any

ExceptionTypes = type[BaseException] | tuple[type[BaseException], ...]

_REASON_BYTES = 16 * 1024  # XNACK refuses a longer reason.
_SUMMARY_BYTES = 1024
_GAP = b"...\n"
_log = logging.getLogger("felixresp.worker")
_tasks_log = logging.getLogger("felixresp.tasks")


class Failure:
    def __init__(self, error: BaseException) -> None:
        self.error = error
        self.has_trace = bool(error.__traceback__) or "__notes__" in vars(error)
        self.causes = _causes(error)
        text = _describe(error)
        if isinstance(error, BaseExceptionGroup):
            text += ": " + "; ".join(map(_describe, self.causes))
        self.summary = _encode(text)[:_SUMMARY_BYTES].decode("utf-8", "ignore")

    @cached_property
    def reason(self) -> bytes:
        """Return the exception's class and text, then its traceback."""
        trace = ""
        if self.has_trace:
            with suppress(BaseException):  # The exception's own code runs here.
                trace = "".join(format_exception(self.error))
        return reason_of(self.summary, trace)

    def is_one_of(self, types: ExceptionTypes) -> bool:
        """Tell whether the error matches. An exception group does if all its leaves
        do."""
        return issubclass(type(self.error), types) or all(
            issubclass(type(cause), types) for cause in self.causes
        )

    def log(self, stream: str, id_: str) -> None:
        error = self.error
        trace = type(error), error, error.__traceback__
        warn("%s %s failed", stream, id_, exc_info=trace)


def reason_of(summary: str, trace: str) -> bytes:
    """Join a summary and a trace for XNACK. A long trace loses its beginning."""
    head = _encode(summary)[:_SUMMARY_BYTES]
    tail = _encode(trace.rstrip())
    room = _REASON_BYTES - len(head) - 1
    if len(tail) > room:
        tail = _GAP + tail[len(_GAP) - room :]
    reason = head + b"\n" + tail if tail else head
    return reason.decode("utf-8", "ignore").encode()  # A cut may split a character.


def _encode(text: str) -> bytes:
    return text.encode("utf-8", "backslashreplace")


def keep_logging() -> None:
    """Enable our loggers again.

    By default, ``dictConfig`` and ``fileConfig`` disable all loggers that exist.
    """
    _log.disabled = _tasks_log.disabled = False


def warn(message: str, *values: object, exc_info: Any = None) -> None:
    # Logging raises if a handler closed stderr, or its exception cannot be printed.
    with suppress(BaseException):
        keep_logging()
        _log.warning(message, *values, exc_info=exc_info)


def _causes(error: BaseException) -> list[BaseException]:
    """Return the leaves of nested exception groups, or the exception itself."""
    causes = []
    stack = [error]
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
        text = str(error)[:_SUMMARY_BYTES]
    except BaseException:
        text = "<str() failed>"
    return f"{name}: {text}" if text else name
