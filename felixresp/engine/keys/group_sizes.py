"""Estimate a group's memory from its counts, and from samples of its records.

Records vary: a batch shares one hand-out and one history, and a failure's reason may be
a word or a traceback. A table counts by its length, not its capacity, so a drained
group is small again.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import Any, Final

from felixresp.engine.groups.consumers.handouts import Consumer, HandOut
from felixresp.engine.groups.dlq.dead_letters import DeadLetter
from felixresp.engine.groups.group import Group
from felixresp.engine.value import ID_BYTES, INT_BYTES, SLOT_BYTES, TEXT_BYTES

_GROUP_BYTES: Final = 4000
_LIMITS_BYTES: Final = 1400
_WINDOWS_BYTES: Final = 800
_LANES_BYTES: Final = 1500
_LANE_BYTES: Final = 350  # A lane that has only pending entries.
_MASK_BYTES: Final = 200
_INDEXES_BYTES: Final = 1200  # The indexes of a dead-letter queue.
_CONSUMER_BYTES: Final = 446 + INT_BYTES
_MEMBER_BYTES: Final = 500
_HANDOUT_BYTES: Final = 560 + 3 * INT_BYTES
_PENDING_BYTES: Final = ID_BYTES + 2 * SLOT_BYTES + 40
_TALLY_BYTES: Final = SLOT_BYTES + 64
_DELAY_BYTES: Final = SLOT_BYTES + 96
_LETTER_BYTES: Final = ID_BYTES + SLOT_BYTES + 196
_ATTEMPT_BYTES: Final = 160
_HOLDERS_BYTES: Final = ID_BYTES + 2 * SLOT_BYTES + 240
_TUPLE_BYTES: Final = 56

_SAMPLES: Final = 16  # The records that are sampled at each end of a table.
# The costlier a sample was, the more updates pass until the next is due: one for each
# _SAMPLED_BYTES that it measured, and one for each _SKIPPED_SLOTS records of the group,
# since iterating over a large dict may have to skip many deleted slots.
_SAMPLED_BYTES: Final = 2048
_SKIPPED_SLOTS: Final = 512


class GroupSize:
    """A group's estimated memory.

    ``size_bytes`` is as of the last update(), which takes amortized constant time.
    """

    __slots__ = (
        "_consumer_bytes", "_history_bytes", "_letter_bytes", "_pending_bytes",
        "_sampled_records", "_updates_left", "size_bytes",
    )  # fmt: skip

    def __init__(self) -> None:
        self.size_bytes = 0
        # The mean size of each kind of record, in the last sample.
        self._consumer_bytes = self._pending_bytes = 0
        self._history_bytes = self._letter_bytes = 0
        self._sampled_records = 0  # How many records the group had at the last sample.
        self._updates_left = 0  # Updates until the next sample.

    def update(self, group: Group) -> int:
        """Estimate the group's size again, and return by how much it grew."""
        letters = len(group.dead_letters.listed) + len(group.dead_letters.redriven)
        pending, histories = len(group.pending), len(group.histories)
        records = len(group.consumers) + pending + histories + letters

        # Sample when it is due, when the number of records has changed by an eighth, or
        # when the first histories or dead letters appear.
        self._updates_left -= 1
        if (
            self._updates_left < 0
            or abs(records - self._sampled_records) * 8 > records
            or (histories > 0 and not self._history_bytes)
            or (letters > 0 and not self._letter_bytes)
        ):
            self._sample(group, records)

        size = _GROUP_BYTES + len(group.name) + _limits_bytes(group)
        size += len(group.consumers) * (_CONSUMER_BYTES + self._consumer_bytes)
        size += pending * (_PENDING_BYTES + self._pending_bytes)
        size += histories * self._history_bytes + letters * self._letter_bytes
        size += _INDEXES_BYTES if letters else 0
        size += len(group.tallies) * _TALLY_BYTES
        size += (len(group.delayed) + len(group.suspended)) * _DELAY_BYTES
        size += (len(group.owed) + len(group.skipped_before)) * SLOT_BYTES
        size += (len(group.finished_above_head) + len(group.deleted_above_head)) * (
            ID_BYTES + SLOT_BYTES
        )
        size += len(group.passed_over.masks) * _MASK_BYTES
        if group.key_rules is not None:
            size += group.key_rules.held_bytes()
        if group.earlier_holders is not None:
            size += len(group.earlier_holders.holders) * _HOLDERS_BYTES

        grown, self.size_bytes = size - self.size_bytes, size
        return grown

    def _sample(self, group: Group, records: int) -> None:
        sample, letters = _Sample(), group.dead_letters
        self._consumer_bytes = sample.mean_bytes(group.consumers)
        self._pending_bytes = sample.mean_bytes(group.pending)
        self._history_bytes = sample.mean_bytes(group.histories)
        self._letter_bytes = sample.mean_bytes(letters.listed or letters.redriven)
        self._sampled_records = records
        self._updates_left = sample.size_bytes // _SAMPLED_BYTES
        self._updates_left += records // _SKIPPED_SLOTS


class _Sample:
    """Measures records. An object that several records share is counted once."""

    def __init__(self) -> None:
        self.size_bytes = 0
        self._seen: set[int] = set()

    def mean_bytes(self, table: dict[Any, Any]) -> int:
        if not table:
            return 0
        before = self.size_bytes
        count = min(len(table), 2 * _SAMPLES)
        self._add_all(islice(table.values(), _SAMPLES))
        if count > _SAMPLES:
            self._add_all(islice(reversed(table.values()), count - _SAMPLES))
        return (self.size_bytes - before) // count

    def _add_all(self, records: Iterable[Any]) -> None:
        for record in records:
            if isinstance(record, HandOut):
                # A hand-out keeps the IDs of its finished entries too. Its size is
                # divided among the entries that are still pending.
                finished_bytes = (len(record.ids) - record.live) * (ID_BYTES + 8)
                shared_bytes = _HANDOUT_BYTES + max(finished_bytes, 0)
                self.size_bytes += shared_bytes // max(record.live, 1)
            elif isinstance(record, Consumer):
                self.size_bytes += len(record.name) + _MEMBER_BYTES * len(
                    record.members
                )
            elif isinstance(record, DeadLetter):
                self.size_bytes += _LETTER_BYTES
                self._add_text(record.reason)
                self._add_text(record.pattern or b"")
            else:
                self._add_history(record)

    def _add_history(self, history: tuple[Any, ...]) -> None:
        self.size_bytes += SLOT_BYTES
        if self._is_new(history):
            self.size_bytes += _TUPLE_BYTES
            for attempt in history:
                if self._is_new(attempt):
                    self.size_bytes += _ATTEMPT_BYTES
                    self._add_text(attempt.consumer)
                    self._add_text(attempt.outcome)
                    self._add_text(attempt.reason)

    def _add_text(self, text: bytes) -> None:
        if len(text) > 1 and self._is_new(text):
            self.size_bytes += TEXT_BYTES + len(text)

    def _is_new(self, part: object) -> bool:
        before = len(self._seen)
        self._seen.add(id(part))
        return len(self._seen) > before


def _limits_bytes(group: Group) -> int:
    """Estimate the memory of a group's delivery limits, without the look-ahead, which
    ``Ledger.lookahead_bytes`` counts."""
    limits = group.limits
    if limits is None:
        return 0
    limits.count_memory()
    size = _LIMITS_BYTES + (0 if group.rate_windows is None else _WINDOWS_BYTES)
    if not limits.has_lanes:
        return size

    # Count the lanes even before they exist: the group's timer builds them without
    # recording a change, so nothing would cause a recount.
    size += _LANES_BYTES + len(group.pending) * SLOT_BYTES
    lanes = limits.lanes
    if lanes is None:
        return size
    return size + max(len(lanes.by_key) - lanes.queues, 0) * _LANE_BYTES
