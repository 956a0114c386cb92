"""List, pause and resume the keys of a group, over the streams of a queue."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from felixresp.client.errors import ReplyError
from felixresp.client.reply_maps import read_map
from felixresp.client.round_trips import RoundTrips
from felixresp.diagnosis.merging import Highest, Kept, Summed, merged
from felixresp.tools.queries.queues import ask_each

ROWS_MAX = 1000
NAME_BYTES_MAX = 1000  # A longer key cannot be paused or given its own limits.
STATES = "waiting", "running", "retrying", "suspended"


@dataclass(frozen=True, slots=True)
class KeyRow:
    """A row of XGROUP KEYS."""

    key: bytes
    waiting: Summed[int] = 0
    running: Summed[int] = 0
    retrying: Summed[int] = 0
    suspended: Summed[int] = 0
    # The attempts of the key's job that has failed most often.
    attempts: Highest[int] = 0
    reason: bytes = b""
    blocked_by: str = ""
    paused_until: Kept[int] = 0  # 0 unless the pause is timed.
    own_in_flight: Kept[int] = 0
    own_rate: Kept[int] = 0
    partly_paused: bool = False  # Some of the queue's partitions lack the pause.

    @property
    def backlog(self) -> int:
        return self.waiting + self.running + self.retrying + self.suspended

    @property
    def is_paused(self) -> bool:
        return self.blocked_by == "paused"


@dataclass(frozen=True, slots=True)
class KeyList:
    """A reply of XGROUP KEYS."""

    keys: int = 0  # The number of matching keys, including those without a row.
    with_rules: int = 0
    exact: bool = True  # If not, all counts are lower bounds.
    rows: Sequence[KeyRow] = ()


class KeyChange(NamedTuple):
    changed: int  # The number of streams in which the key's rule has changed.
    errors: list[ReplyError]  # One for each stream that has refused.


def list_keys(
    streams: Sequence[bytes],
    group: bytes,
    count: int = 20,
    *,
    only: str = "",
    key: bytes | None = None,
) -> RoundTrips[KeyList]:
    """List the keys with the largest backlogs. Raises ReplyError.

    ``only`` is "paused" or "failing". With ``key`` there is exactly one row.
    """
    count = min(count, ROWS_MAX)
    choice: list[bytes | str] = [only.upper()] if only else []
    if key is not None:
        choice = ["KEY", key]
    replies = yield from ask_each(
        streams, lambda one: ("XGROUP", "KEYS", one, group, *choice, "COUNT", count)
    )
    parts = [read_map(KeyList, reply) for reply in replies.values()]
    merged = _merge_lists(parts, lists_idle_keys=only != "failing")
    return replace(merged, rows=merged.rows[:count])


def _merge_lists(parts: Sequence[KeyList], *, lists_idle_keys: bool) -> KeyList:
    """Merge the partitions' lists. A key's rules are in every partition, and its jobs
    in one, unless a producer spreads them or the partitions have changed."""
    by_key: dict[bytes, list[KeyRow]] = {}
    for part in parts:
        for row in part.rows:
            by_key.setdefault(row.key, []).append(row)

    is_cut = any(part.keys > len(part.rows) for part in parts)
    has_every_row = lists_idle_keys and not is_cut
    rows = [
        _merge_rows(found, len(parts) if has_every_row else len(found))
        for found in by_key.values()
    ]
    rows.sort(key=lambda row: (-row.backlog, row.key))

    exact = all(part.exact for part in parts)
    rule_counts = [part.with_rules for part in parts]
    with_rules = max(rule_counts) if lists_idle_keys else sum(rule_counts)
    if any(sum(row.backlog > 0 for row in found) > 1 for found in by_key.values()):
        # Keys span partitions, so a row that was not read may add to one that was.
        exact = exact and has_every_row
        total = max(part.keys for part in parts)
    else:
        # A key with rules may be listed by every partition, but counts once.
        total = sum(part.keys for part in parts) - sum(rule_counts) + with_rules

    return KeyList(
        max(total, len(rows)) if is_cut else len(rows), with_rules, exact, rows
    )


def _merge_rows(rows: Sequence[KeyRow], partitions: int) -> KeyRow:
    worst = max(rows, key=lambda row: row.attempts)
    return merged(
        max(rows, key=lambda row: (row.is_paused, bool(row.blocked_by), row.backlog)),
        rows,
        reason=worst.reason,
        partly_paused=0 < sum(row.is_paused for row in rows) < partitions,
    )


def pause_or_resume_key(
    action: str, streams: Sequence[bytes], group: bytes, key: bytes, for_ms: int = 0
) -> RoundTrips[KeyChange]:
    """Apply the action, "pause" or "resume", to a key in each stream."""
    timed = ("FOR", for_ms) if for_ms else ()
    replies = yield [
        ("XGROUP", f"{action.upper()}KEY", stream, group, key, *timed)
        for stream in streams
    ]
    errors = [reply for reply in replies if isinstance(reply, ReplyError)]
    return KeyChange(replies.count(1), errors)
