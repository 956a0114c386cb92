"""The keys that hold results of tasks and of Celery: their names, and their index."""

from __future__ import annotations

from typing import Final

from felixresp.engine.collections.ranking import Ranking
from felixresp.engine.strings.string_value import String
from felixresp.engine.value import Value
from felixresp.job_format import RESULT_KEY

CELERY_RESULT: Final = b"celery-task-meta-"  # It may follow a global_keyprefix.


def is_result_key(key: bytes) -> bool:
    if key.find(b":result:") >= 0 and RESULT_KEY.match(key) is not None:
        return True
    return key.find(CELERY_RESULT) >= 0


def is_result(value: Value) -> bool:
    """Tell whether a value belongs in the index. Steps are hashes, and so do not."""
    expires = value.expire_ms is not None
    return expires and type(value) is String and is_result_key(value.key)


class ResultIndex:
    """The results of one database by their expiry, for commands/early_expiry.py.

    A key that must stay leaves ``candidates``, so that no search passes it again. It
    returns when it is written with a new expiry.
    """

    def __init__(self) -> None:
        self.size_bytes = 0  # Also of those that must stay.
        self.candidates = Ranking()
        self.postponed = Ranking()  # Somebody needed them at the last look.
        self.retry_ms = 0  # When these may be candidates again.

    def add(self, expire_ms: float, key: bytes, size_bytes: int) -> None:
        self.size_bytes += size_bytes
        self.candidates.add(expire_ms, key)

    def remove(self, expire_ms: float, key: bytes, size_bytes: int) -> None:
        self.size_bytes -= size_bytes
        if self.candidates.has(expire_ms, key):
            self.candidates.remove(expire_ms, key)
        elif self.postponed.has(expire_ms, key):
            self.postponed.remove(expire_ms, key)
