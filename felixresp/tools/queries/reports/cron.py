"""The cron schedules of all queues: the request and reply of XCRON OVERVIEW."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from felixresp.client.reply_maps import read_map
from felixresp.job_format import job_id_of
from felixresp.tools.queries.connection import Request
from felixresp.tools.queries.text_replies import as_text


@dataclass(frozen=True, slots=True)
class CronRow:
    """A row of XCRON OVERVIEW. ``next`` is 0 if the schedule has stopped."""

    key: bytes = b""
    name: bytes = b""
    line: bytes = b""
    tz: bytes = b""
    next: int = 0
    last: int = 0
    last_id: bytes = b""
    fields: Sequence[tuple[bytes, bytes]] = ()
    allowed: Sequence[str] = ()
    last_state: str = ""  # "dead" or "retrying" if the last run has failed.
    last_group: bytes = b""
    last_reason: bytes = b""
    last_outcome: str = ""  # "appended", "skipped" or "unknown".

    def job_id(self, entry_id: bytes) -> bytes:
        """Return the own ID of the run with this entry."""
        first = {as_text(name): as_text(value) for name, value in reversed(self.fields)}
        return job_id_of(as_text(entry_id), first).encode(errors="surrogateescape")


@dataclass(frozen=True, slots=True)
class CronPage:
    now: int = 0
    shards_down: int = 0
    matching: int = 0
    stopped: int = 0
    dead: int = 0  # The schedules whose last run died.
    schedules: Sequence[CronRow] = ()
    following: CronRow | None = None  # The first of the next page.


def cron_request(start: tuple[bytes, bytes], count: int, text: bytes = b"") -> Request:
    """Build the request for one page.

    ``start`` is a key and a name. The server's limit is 999 for ``count``.
    """
    return "XCRON", "OVERVIEW", "FROM", *start, "COUNT", count + 1, "TEXT", text


def read_cron_page(reply: Any, count: int) -> CronPage:
    """Parse the reply, and keep its first ``count`` schedules.

    A router sends the first rows of each shard.
    """
    page = read_map(CronPage, reply)
    rows = sorted(page.schedules, key=lambda row: (row.key, row.name))
    following = rows[count] if len(rows) > count else None
    return replace(page, schedules=rows[:count], following=following)
