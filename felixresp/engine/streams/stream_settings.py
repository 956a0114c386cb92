"""A stream's own settings: which fields XADD looks at, retention, backlog limit."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from felixresp.config import FIELD_NAME_BYTES_MAX, RETENTIONS, Settings
from felixresp.engine.changes import COUNT_MAX
from felixresp.job_format import OUTBOX_MS

# The retention if none was chosen. It is LIMITS, except that trims keep dead letters.
AUTO: Final = "auto"
LIMITS: Final = RETENTIONS[0]
QUEUE: Final = RETENTIONS[2]


class StreamSettings(NamedTuple):
    """A stream's settings. An empty field name or a ``max_backlog`` of 0 is off."""

    due_field: bytes = b""
    unique_field: bytes = b""
    retention: str = LIMITS
    max_backlog: int = 0
    explicit_limits: bool = False  # LIMITS was chosen, rather than AUTO.

    @property
    def chosen_retention(self) -> str:
        is_auto = self.retention == LIMITS and not self.explicit_limits
        return AUTO if is_auto else self.retention

    @property
    def has_admission_rules(self) -> bool:
        """Whether XADD must check the due field, the unique field or the backlog."""
        return bool(self.due_field or self.unique_field or self.max_backlog)

    @property
    def is_valid(self) -> bool:
        longest = max(len(self.due_field), len(self.unique_field))
        return longest <= FIELD_NAME_BYTES_MAX and self.max_backlog <= COUNT_MAX


PLAIN: Final = StreamSettings()


def chosen_settings(
    due_field: bytes, unique_field: bytes, retention: str, max_backlog: int
) -> StreamSettings:
    """Return the settings for a user's values, whose retention may be AUTO."""
    kind = LIMITS if retention == AUTO else retention
    return StreamSettings(
        due_field, unique_field, kind, max_backlog, retention == LIMITS
    )


def server_defaults(settings: Settings) -> StreamSettings:
    """Return the settings that a new stream gets."""
    return chosen_settings(
        settings.stream_due_field.encode("utf-8", "surrogateescape"),
        settings.stream_unique_field.encode("utf-8", "surrogateescape"),
        settings.stream_retention,
        settings.stream_max_backlog,
    )


def outbox_ms(fields: Sequence[bytes]) -> int:
    """Return how long a job was in an outbox or overdue; 0 if it states none."""
    text = field_value(fields, OUTBOX_MS)
    return int(text) if len(text) <= 13 and text.isdigit() else 0


def field_value(fields: Sequence[bytes], name: bytes) -> bytes:
    """Return the value of the first field called ``name``.

    The result is empty if the field is missing, or if ``name`` is empty.
    """
    if name:
        for at in range(0, len(fields), 2):
            if fields[at] == name:
                return fields[at + 1]
    return b""
