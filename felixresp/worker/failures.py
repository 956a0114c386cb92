"""What a handler raised: its reason, and whether the job is worth a retry."""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import Any

Kinds = type[BaseException] | tuple[type[BaseException], ...]

_REASON_BYTES = 1024  # XNACK refuses a longer reason.
_log = logging.getLogger("felixresp.worker")


class Failure:
    def __init__(self, error: BaseException) -> None:
        self.error = error
        self._causes = _causes(error)
        text = _describe(error)
        if isinstance(error, BaseExceptionGroup):
            text += ": " + "; ".join(map(_describe, self._causes))
        cut = text.encode("utf-8", "backslashreplace")[:_REASON_BYTES]
        self.reason = cut.decode("utf-8", "ignore").encode()

    def is_one_of(self, kinds: Kinds) -> bool:
        """An exception group counts if all exceptions in it do."""
        return issubclass(type(self.error), kinds) or all(
            issubclass(type(cause), kinds) for cause in self._causes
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
    """The exceptions inside nested groups, or the exception itself."""
    causes, unseen = [], [error]
    while unseen:
        error = unseen.pop()
        if isinstance(error, BaseExceptionGroup):
            unseen.extend(reversed(error.exceptions))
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
