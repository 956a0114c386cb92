"""A queue's keys, and the commands that set it up on the server."""

from __future__ import annotations

import random
import re
from dataclasses import dataclass, field

from felixresp.tasks.errors import YEAR_S
from felixresp.tasks.message import Message
from felixresp.worker.partitions import partition_for, partition_keys

Command = tuple[str | bytes | int, ...]

GROUP = "workers"
CRON_PREFIX = "task:"
_FIELDS = "DUE-FIELD", "run_after", "UNIQUE-FIELD", "unique"
_GROUP_SETTINGS: dict[str, str | int] = {
    "mode": "lease",
    "key-field": "key",
    "priority-field": "priority",
    "max-attempts": 0,  # Workers apply each task's own limit.
    "max-in-flight": 2**31 - 1,  # Jobs in backoff count as in flight.
    "max-visibility-ms": YEAR_S * 1000,  # It also limits the delay of a retry.
}
_OVERDUE_S = 600  # The server's default.
_HASH_TAG = re.compile(r"[^{]*\{[^}]+\}")


@dataclass(frozen=True, slots=True)
class Cron:
    task: str
    line: str
    tz: str

    @property
    def name(self) -> str:
        return f"{CRON_PREFIX}{self.task} {self.line} {self.tz}"


@dataclass(slots=True)
class Queue:
    name: str
    partitions: int = 1
    max_backlog: int | None = None
    group_settings: dict[str, str | int] = field(default_factory=dict)
    crons: list[Cron] = field(default_factory=list)
    longest_timeout_s: float = 0

    def __post_init__(self) -> None:
        if not self.name or ("}" in self.name and not _HASH_TAG.match(self.name)):
            msg = f"the queue {self.name!r} needs a name without a stray brace"
            raise ValueError(msg)

    @property
    def streams(self) -> list[str]:
        return partition_keys(self.name, self.partitions)

    def stream_for(self, message: Message) -> str:
        """Jobs of one key, or else of one unique value, share a partition."""
        if self.partitions == 1:
            return self.name
        if together := message.key or message.unique:
            return partition_for(self.name, self.partitions, together)
        return random.choice(self.streams)

    def setup(self, stream: str) -> list[Command]:
        """One transaction that may be sent at any time. It replies BUSYGROUP within."""
        settings = _GROUP_SETTINGS | self.group_settings
        if self.longest_timeout_s >= _OVERDUE_S:  # No job within it is overdue.
            settings.setdefault("overdue-ms", int(self.longest_timeout_s + 60) * 1000)
        words = [word for pair in settings.items() for word in pair]
        limit = () if self.max_backlog is None else ("MAX-BACKLOG", self.max_backlog)
        crons = self.crons if stream == self.streams[0] else []
        return [
            ("MULTI",),
            ("XGROUP", "CREATE", stream, GROUP, 0, "MKSTREAM"),
            (*name_fields(stream), "RETENTION", "QUEUE", *limit),
            ("XGROUP", "CONFIG", "SET", stream, GROUP, *words),
            *(_set_cron(stream, cron) for cron in crons),
            ("EXEC",),
        ]


def name_fields(stream: str) -> Command:
    """Tell the stream which fields hold a job's due time and its unique value."""
    return "XCFGSET", stream, *_FIELDS


def result_key(stream: str, job_id: str) -> str:
    """A key in the stream's cluster slot."""
    tagged = stream if _HASH_TAG.match(stream) else f"{{{stream}}}"
    return f"{tagged}:result:{job_id}"


def _set_cron(stream: str, cron: Cron) -> Command:
    fields = "FIELDS", "task", cron.task
    return "XCRON", "SET", stream, cron.name, cron.line, "TZ", cron.tz, *fields
