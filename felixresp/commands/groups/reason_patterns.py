"""Count failures by the pattern of their reasons, for XDLQ REASONS, XGROUP
RETRIES and XJOB SCAN."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from operator import attrgetter

from felixresp.engine.groups.dlq.reasons import masked, pattern_id, summary_of
from felixresp.engine.ids import EntryID, format_id
from felixresp.protocol.reply import Map

_PATTERNS_MAX = 10_000
REASONS_PER_STEP = 25  # Distinct reasons: the pattern of a traceback takes 0.1 ms.

Failure = tuple[EntryID, bytes, bytes, int]  # Entry, reason, cause and time.


@dataclass(slots=True)
class _Bucket:
    pattern: bytes
    summary: bytes  # Of the latest failure, as is the ID.
    cause: bytes  # Empty if the causes differ.
    id: EntryID = 0
    count: int = 0
    first_ms: int = 0
    last_ms: int = 0
    varies: bool = False


class Patterns:
    """The number of patterns is capped, and each is counted fully or not at all.
    Counted are those of the reasons in ``sample``, and the first ones seen."""

    def __init__(self, sample: Iterable[bytes] = ()) -> None:
        self._sampled = {masked(summary_of(reason)) for reason in sample}
        self._buckets: dict[bytes, _Bucket] = {}

    def __len__(self) -> int:
        return len(self._buckets)

    def add(self, failures: Iterable[Failure]) -> None:
        summaries: dict[bytes, bytes] = {}
        for id_, reason, cause, ms in failures:
            summary = summaries.get(reason)
            if summary is None:
                summary = summaries[reason] = summary_of(reason)
            pattern = masked(summary)
            bucket = self._buckets.get(pattern)
            if bucket is None:
                if len(self._buckets) >= _PATTERNS_MAX and pattern not in self._sampled:
                    continue
                bucket = _Bucket(pattern, summary, cause, id_, 0, ms, ms)
                self._buckets[pattern] = bucket
            bucket.count += 1
            bucket.varies |= summary != bucket.summary
            if cause != bucket.cause:
                bucket.cause = b""
            if ms > bucket.last_ms:
                bucket.id, bucket.summary, bucket.last_ms = id_, summary, ms
            bucket.first_ms = min(bucket.first_ms, ms)

    def rows(self, limit: int) -> Sequence[Map]:
        """The reply rows, most frequent first; ties are ordered newest first."""
        order = attrgetter("count", "last_ms")
        return [
            Map(
                (
                    (b"reason", bucket.summary),
                    (b"cause", bucket.cause),
                    (b"count", bucket.count),
                    (b"first", bucket.first_ms),
                    (b"last", bucket.last_ms),
                    (b"id", format_id(bucket.id)),
                    (b"pattern", bucket.pattern),
                    (b"pattern-id", pattern_id(bucket.pattern)),
                    (b"varies", int(bucket.varies)),
                )
            )
            for bucket in sorted(self._buckets.values(), key=order, reverse=True)[
                :limit
            ]
        ]
