"""The filter with which all tools list, count and change jobs and dead letters."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from felixresp.tools.queries.connection import Arg


@dataclass(frozen=True, slots=True)
class Filter:
    """Which jobs to take. A part that is None takes all.

    An empty task, key, pattern or whole reason stands for the jobs that have none.
    """

    text: bytes | None = None
    task: bytes | None = None
    pattern: bytes | None = None
    # Set if the text is sought in the fields alone, not in the failure reasons.
    is_for_fields: bool = False
    key: bytes | None = None  # The whole value of the group's key field.
    # Only XDLQ supports the filters below.
    reason_prefix: bytes | None = None
    reason_is: bytes | None = None
    reason_contains: bytes | None = None
    cause: str | None = None
    since_ms: int | None = None
    until_ms: int | None = None

    @property
    def reads_reasons(self) -> bool:
        """Tell whether XJOB SCAN needs the option REASONS."""
        return self.pattern is not None or (bool(self.text) and not self.is_for_fields)

    @property
    def reads_entries(self) -> bool:
        """Tell whether the server must read each entry, which is too slow to repeat."""
        return self.text is not None or self.task is not None or self.key is not None

    def __bool__(self) -> bool:
        return bool(self.options())

    def before(self, ms: int) -> Filter:
        """Exclude the jobs that are dead-lettered at this time or later."""
        if self.until_ms is not None and self.until_ms < ms:
            return self
        return replace(self, until_ms=ms)

    def options(self) -> Sequence[Arg]:
        """Return the filter as options of XJOB SCAN and XDLQ."""
        options: list[Arg] = []
        for name, value in (
            ("TEXT", self.text),
            ("TASK", self.task),
            ("KEY", self.key),
            ("PATTERN", self.pattern),
            ("REASON", self.reason_prefix),
            ("REASONIS", self.reason_is),
            ("REASONCONTAINS", self.reason_contains),
            ("CAUSE", self.cause),
            ("SINCE", self.since_ms),
            ("UNTIL", self.until_ms),
        ):
            if value is not None:
                options += name, value
        return options
