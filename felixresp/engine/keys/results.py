"""The keys that hold results of tasks and of Celery: their names, and their index."""

from __future__ import annotations

from typing import Final

from felixresp.engine.keys.expiry_order import ExpiryOrder
from felixresp.engine.strings.string_value import String
from felixresp.engine.value import Value
from felixresp.job_format import RESULT_KEY

CELERY_RESULT: Final = b"celery-task-meta-"  # It may follow a global_keyprefix.


def is_result_key(key: bytes) -> bool:
    if key.find(b":result:") >= 0 and RESULT_KEY.match(key) is not None:
        return True
    return key.find(CELERY_RESULT) >= 0


def holds_result(value: Value) -> bool:
    """Tell whether a value belongs in the index. Steps are hashes, and so do not."""
    return value.expires and type(value) is String and is_result_key(value.key)


class ResultIndex:
    """The results of one database by their expiry, for commands/early_expiry.py.

    A key that must stay leaves ``candidates``, so that no search passes it again. It
    returns when it is written with a new expiry.
    """

    def __init__(self) -> None:
        self.size_bytes = 0  # Also of those that must stay.
        self.candidates = ExpiryOrder()
        self.postponed = ExpiryOrder()  # Somebody needed them at the last look.
        self.retry_ms = 0  # When these may be candidates again.

    def add(self, value: Value, size_bytes: int) -> None:
        self.size_bytes += size_bytes
        self.candidates.add(value)
        value.is_result = True

    def remove(self, value: Value, size_bytes: int) -> None:
        self.size_bytes -= size_bytes
        self.candidates.discard(value)
        self.postponed.discard(value)
        value.is_result = False
