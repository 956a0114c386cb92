"""Copy a consumer group: its position, consumers, pending entries and dead letters.

The position is read before the PEL. An entry that is delivered in between is therefore
either new or pending in the copy, and is never lost.

Throughout, ``old`` describes the source's group, and ``new`` the target's.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

from felixresp.cli.copy.stream_info import GroupFacts
from felixresp.cli.output.progress import Report
from felixresp.config import SETTINGS
from felixresp.engine.ids import MAX_ID, format_id
from felixresp.tools.queries.connection import Arg, Request, checked
from felixresp.tools.queries.endpoint import Endpoint, pairs

_PAGE = 1000
# On a Redis without XNACK, this consumer holds the entries that await redelivery, until
# a worker's XAUTOCLAIM takes them.
_PLACEHOLDER_CONSUMER = b"unclaimed"
_NO_LETTERS = (
    "its dead letters were not copied, because only felixresp has a dead-letter queue:"
    " redrive them with XDLQ REDRIVE, then copy again"
)
_NOT_CLAIMED = (
    "some of its pending entries could not be claimed: if the group is paused, resume"
    " it there, then copy again"
)
_NO_KEY_RULES = (
    "the target ignores its keys' pauses and own limits, and will deliver paused jobs:"
    " copy to a felixresp of this release, or remove these rules in the source with"
    " XGROUP CONFIG RESET <key> <group> key-rules"
)
_IN_MODE_LEASE = (
    "copied into mode lease, where claims expire and attempts are limited, unlike in"
    " Redis. For an existing application, start felixresp with --group-mode redis, run"
    " XGROUP CONFIG SET <key> <group> mode redis on the target, and copy again. Once"
    " its longest jobs have run, felixresp explain <key> advises settings for mode"
    " lease"
)
_MAY_RUN_TWICE = (
    "jobs that are running during the switch are redelivered after the target's"
    " visibility timeout of {} ms. If a job can take longer, run XGROUP CONFIG SET"
    " <key> <group> visibility-timeout-ms <ms> on the target, then copy again"
)
_DEFAULT_TIMEOUT_MS = SETTINGS["group-visibility-timeout-ms"].default

_Row = tuple[bytes, bytes, int, int]  # XPENDING: ID, consumer, idle ms, deliveries.


class GroupCopy:
    def __init__(self, source: Endpoint, target: Endpoint, report: Report) -> None:
        self._source = source
        self._target = target
        self._report = report

    def copy(
        self,
        key: bytes,
        name: bytes,
        old: GroupFacts,
        new: GroupFacts | None,
        last: bytes,
        *,
        restored: bool,
    ) -> None:
        """Make the target's group (``new``) match the source's (``old``).

        ``last`` is the stream's last ID: after XGROUP SETID or XCLAIM FORCE, entries
        above the group's position can be pending too. ``restored`` means that RESTORE
        has already copied everything except the claims. Raises ReplyError.
        """
        both_felixresp = self._source.is_felixresp and self._target.is_felixresp

        if not restored:
            self._copy_position(key, name, old, new)
            self._create_consumers(key, name)
            if both_felixresp:
                # Configure before claiming: a claim gets the group's visibility
                # timeout.
                self._configure(key, name, old)
        self._copy_key_rules(key, name, old, new, restored=restored)

        is_paused = old.is_paused if restored else new is not None and new.is_paused
        if both_felixresp and is_paused:  # A paused group refuses XCLAIM.
            self._target.ask("XGROUP", "RESUME", key, name)
        idle_ms = self._copy_pending(key, name, last, restored=restored)
        if self._target.is_felixresp and not both_felixresp:
            self._warn_of_leases(key, name, idle_ms)

        if not restored:
            self._copy_letters(key, name, old)

        if both_felixresp and old.is_paused:
            self._target.ask("XGROUP", "PAUSE", key, name)

    def _copy_position(
        self, key: bytes, name: bytes, old: GroupFacts, new: GroupFacts | None
    ) -> None:
        # -1 means unknown. With per-key queues (lanes), the source's entries-read also
        # counts deliveries above the position, so it would be wrong in the target.
        read = -1 if old.entries_read is None or old.in_lanes else old.entries_read
        verb = "CREATE" if new is None else "SETID"
        if new is None or (new.head, new.entries_read) != (old.head, old.entries_read):
            position = old.head, "ENTRIESREAD", read
            self._target.ask("XGROUP", verb, key, name, *position)

    def _create_consumers(self, key: bytes, name: bytes) -> None:
        """Create all consumers. XCLAIM would create only those with pending entries."""
        consumers = self._source.ask("XINFO", "CONSUMERS", key, name)
        requests = [
            ("XGROUP", "CREATECONSUMER", key, name, pairs(consumer)[b"name"])
            for consumer in consumers
        ]
        checked(self._target.ask_all(requests))

    def _copy_pending(
        self, key: bytes, name: bytes, last: bytes, *, restored: bool
    ) -> int:
        """Copy the PEL in pages. Return the longest idle time, or -1 without a
        claim."""
        start, idle_ms = b"-", -1
        while True:
            rows = self._source.ask("XPENDING", key, name, start, last, _PAGE)
            is_last = len(rows) < _PAGE or rows[-1][0] == last
            end = last if is_last else rows[-1][0]

            if not restored:
                self._acknowledge_stale(
                    key, name, (start, end), {row[0]: row[3] for row in rows}
                )
            self._claim(key, name, rows, restored=restored)

            idle_ms = max([idle_ms, *(row[2] for row in rows)])
            if is_last:
                return idle_ms
            start = b"(" + end

    def _warn_of_leases(self, key: bytes, name: bytes, idle_ms: int) -> None:
        """Warn if a group from Redis has landed in mode lease, where claims expire.

        Claims never expired in Redis, and the new group has not yet learned a timeout.
        Running jobs are at risk if the timeout is the default, or one that they have
        already outlasted.
        """
        (reply,) = self._target.ask_all([("XGROUP", "CONFIG", "GET", key, name)])
        settings = pairs(reply) if isinstance(reply, list) else {}  # May be refused.
        if settings.get(b"mode") != b"lease":
            return
        self._report.warn(key + b" " + name, _IN_MODE_LEASE)
        timeout_ms = int(settings[b"visibility-timeout-ms"])
        is_short = timeout_ms == _DEFAULT_TIMEOUT_MS or timeout_ms <= idle_ms
        if idle_ms >= 0 and is_short:
            self._report.warn(key + b" " + name, _MAY_RUN_TWICE.format(timeout_ms))

    def _acknowledge_stale(
        self,
        key: bytes,
        name: bytes,
        limits: tuple[bytes, bytes],
        deliveries: Mapping[bytes, int],
    ) -> None:
        """Acknowledge entries that are pending only in the target: the source has
        acknowledged them since the last run. Release those that it has redelivered."""
        start, end = limits
        while True:
            rows = self._target.ask("XPENDING", key, name, start, end, _PAGE)
            stale = [row[0] for row in rows if row[0] not in deliveries]
            redelivered = [row[0] for row in rows if deliveries.get(row[0], 0) > row[3]]
            self._release(key, name, stale + redelivered)
            if stale:
                self._target.ask("XACK", key, name, *stale)
                self._report.count("entries acknowledged", len(stale))

            if len(rows) < _PAGE or rows[-1][0] == end:
                return
            start = b"(" + rows[-1][0]

    def _release(self, key: bytes, name: bytes, ids: Sequence[bytes]) -> None:
        """End the claims that an earlier run made in the target, if the user may run
        XNACK. Otherwise felixresp would take the time since that run for a job's run
        time."""
        if ids and self._target.is_felixresp:
            options: Request = ["IDS", len(ids), *ids, "RETRYCOUNT", 0]
            self._target.ask_all([("XNACK", key, name, "SILENT", *options)])

    def _claim(
        self, key: bytes, name: bytes, rows: Sequence[_Row], *, restored: bool
    ) -> None:
        """Recreate the claims, with one XCLAIM for entries delivered together."""
        batches: dict[tuple[bytes, int, int], list[bytes]] = defaultdict(list)
        for id_, consumer, idle_ms, deliveries in rows:
            batches[consumer, idle_ms, deliveries].append(id_)

        requests: list[Request] = []
        claims: list[list[bytes]] = []
        for (consumer, idle_ms, deliveries), ids in batches.items():
            count: Sequence[Arg] = () if restored else ("RETRYCOUNT", deliveries)
            holder, since = consumer, ("IDLE", idle_ms)
            if idle_ms < 0:  # Awaiting redelivery.
                if restored:
                    continue
                if self._target.has_nack:
                    self._nack(key, name, ids, deliveries)
                    continue
                holder, since = _PLACEHOLDER_CONSUMER, ("TIME", 0)
            options = *since, *count, "FORCE", "JUSTID"
            requests.append(("XCLAIM", key, name, holder, 0, *ids, *options))
            claims.append(ids)

        replies = checked(self._target.ask_all(requests))
        self._report.count("entries pending", len(rows))
        if not restored:
            self._check_claimed(key, claims, replies)

    def _nack(
        self, key: bytes, name: bytes, ids: Sequence[bytes], deliveries: int
    ) -> None:
        """Mark entries as awaiting redelivery. XNACK does not update an entry that is
        already nacked in the target, so acknowledge them there first."""
        delays = self._delays(key, name, ids)
        self._release(key, name, ids)
        requests: list[Request] = [("XACK", key, name, *ids)]
        for id_ in ids:
            options = "RETRYCOUNT", deliveries, *delays.get(id_, ()), "FORCE"
            requests.append(("XNACK", key, name, "SILENT", "IDS", 1, id_, *options))
        checked(self._target.ask_all(requests))

    def _delays(
        self, key: bytes, name: bytes, ids: Sequence[bytes]
    ) -> Mapping[bytes, Sequence[Arg]]:
        """Return the XNACK options for each entry that is in backoff or suspended."""
        if not (self._source.is_felixresp and self._target.is_felixresp):
            return {}

        time = self._source.ask("TIME")
        replies = self._source.ask_all([("XEXPLAIN", key, name, id_) for id_ in ids])
        now_ms = int(time[0]) * 1000 + int(time[1]) // 1000

        delays: dict[bytes, Sequence[Arg]] = {}
        for facts in (pairs(reply) for reply in replies if isinstance(reply, list)):
            delay = "DELAY", max(facts[b"until"] - now_ms, 0)
            if facts[b"state"] == b"delayed":
                delays[facts[b"id"]] = delay
            elif facts[b"state"] == b"suspended":
                reason = pairs(facts[b"history"][-1])[b"reason"]
                delays[facts[b"id"]] = *delay, "REASON", reason, "SUSPEND"
        return delays

    def _check_claimed(
        self, key: bytes, claims: Sequence[Sequence[bytes]], replies: Sequence[Any]
    ) -> None:
        """Report failed claims. A deleted entry cannot be claimed, which is fine."""
        missing: list[bytes] = []
        for ids, reply in zip(claims, replies, strict=True):
            missing += set(ids).difference(reply)
        entries = self._target.ask_all([("XRANGE", key, id_, id_) for id_ in missing])
        if any(entries):
            self._report.skip(key, _NOT_CLAIMED)
        if deleted_count := entries.count([]):
            self._report.count("pending without an entry", deleted_count)

    def _configure(self, key: bytes, name: bytes, old: GroupFacts) -> None:
        """Copy the group's settings."""
        # Set dead-letters-full last. Its default depends on the other settings, and if
        # that default already matches, it should stay a default.
        others = dict(old.settings)
        rule = others.pop(b"dead-letters-full", None)
        self._set_differing(key, name, others)
        if rule is not None:
            self._set_differing(key, name, {b"dead-letters-full": rule})

    def _set_differing(
        self, key: bytes, name: bytes, settings: dict[bytes, bytes]
    ) -> None:
        new = pairs(self._target.ask("XGROUP", "CONFIG", "GET", key, name))
        changes = [
            arg
            for setting, value in settings.items()
            if setting in new and new[setting] != value
            for arg in (setting, value)
        ]
        if changes:
            self._target.ask("XGROUP", "CONFIG", "SET", key, name, *changes)

    def _copy_key_rules(
        self,
        key: bytes,
        name: bytes,
        old: GroupFacts,
        new: GroupFacts | None,
        *,
        restored: bool,
    ) -> None:
        rules, present = old.key_rules, None if new is None else new.key_rules
        if rules is None or rules == (present or b""):
            return
        if not self._applies_key_rules(key, name):
            self._report.skip(key, _NO_KEY_RULES)
        elif not restored:
            self._target.ask("XGROUP", "CONFIG", "SET", key, name, "key-rules", rules)

    def _applies_key_rules(self, key: bytes, name: bytes) -> bool:
        """Tell whether the target applies rules. RESTORE succeeds even if not."""
        if not self._target.is_felixresp:
            return False
        return b"key-rules" in pairs(self._target.ask("XGROUP", "DESCRIBE", key, name))

    def _copy_letters(self, key: bytes, name: bytes, old: GroupFacts) -> None:
        """Make the dead-letter queues match. The target's may also hold entries whose
        copied claims expired there."""
        if not self._target.is_felixresp:
            if old.letters:
                self._report.skip(key, _NO_LETTERS)
            return

        in_source = self._letters(self._source, key, name) if old.letters else {}
        in_target = self._letters(self._target, key, name)
        if extra := [id_ for id_ in in_target if id_ not in in_source]:
            self._target.ask("XDLQ", "DISCARD", key, name, *extra)

        requests = []
        for id_, letter in in_source.items():
            if id_ not in in_target:
                ids, count = ("IDS", 1, id_), ("RETRYCOUNT", letter[b"attempts"])
                options = *count, "REASON", letter[b"reason"], "FORCE"
                requests.append(("XNACK", key, name, "FATAL", *ids, *options))
        if any(reply != 1 for reply in self._target.ask_all(requests)):
            self._report.skip(key, "some of its dead letters could not be copied")

    def _letters(
        self, endpoint: Endpoint, key: bytes, name: bytes
    ) -> Mapping[bytes, Mapping[bytes, Any]]:
        """Read the whole dead-letter queue, whose length is capped."""
        letters, start = {}, b"-"
        while True:
            rows = endpoint.ask("XDLQ", "LIST", key, name, start, b"+", "COUNT", _PAGE)
            letters.update({row[b"id"]: row for row in map(pairs, rows)})
            if len(rows) < _PAGE or format_id(MAX_ID) in letters:
                return letters
            start = b"(" + pairs(rows[-1])[b"id"]
