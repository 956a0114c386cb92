"""What decides when a group delivers its entries: lanes, rates, the circuit breaker and
max-age-ms.

Only a group with one of these settings has a DeliveryLimits. Of all this, only the
rates' windows and the keys' rules are stored. lookahead.py fills the lanes, and
planning.py applies the limits to a poll.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Final

from felixresp.config import Settings
from felixresp.engine.changes import Charged, Refunded
from felixresp.engine.due import NEVER
from felixresp.engine.groups.lanes.key_rules import KeyRules
from felixresp.engine.groups.lanes.lanes import DroppedLanes, Lane, Lanes
from felixresp.engine.groups.lanes.rate_limits import Breaker, KeyRate, Rate, RateLimit
from felixresp.engine.groups.lanes.windows import WHOLE_GROUP
from felixresp.engine.groups.stats.limit_warnings import warn_lookahead
from felixresp.engine.ids import MAX_ID, MIN_ID, EntryID

if TYPE_CHECKING:
    from felixresp.engine.groups.group import Group


# Each group's lanes may use this much memory, whatever other groups use.
_GUARANTEED_BYTES: Final = 4096
# The timer waits this long before it reads ahead, so that the polls of busy workers
# usually do that work first.
_LOOKAHEAD_DELAY_MS: Final = 5
# When to look again if no event will tell, as while writes are refused, or while other
# groups hold the look-ahead's memory.
_RETRY_MS: Final = 1000
# While writes are refused, a group without waiting readers postpones its look-ahead by
# this much times the number of all groups' timers, if that is more than _RETRY_MS.
# Otherwise thousands of groups that retry every second would keep the server busy.
_RETRY_SPACING_MS: Final = 10
# A slice is the number of entries that one step of the look-ahead reads. Cheaper kinds
# of work do up to this many slices in one step.
SLICES_MAX: Final = 10
_NODE_ENTRIES: Final = 100  # The most entries in a stream node, by default.
_CLEARED_BITMAPS_MAX: Final = 50_000  # To update more at once would stall clients.


def needs_limits(settings: Settings) -> bool:
    return bool(
        settings.group_key_field
        or settings.group_priority_field
        or settings.group_max_age_ms
        or settings.group_rate != "none"
        or settings.group_breaker != "none"
    )


class DeliveryLimits:
    """One group's lanes and limits. ``lanes`` is None until they are first needed."""

    __slots__ = (
        "_charged_ms", "_exempt_bytes", "_lane_bytes", "_lane_settings",
        "_rate_settings", "added_seen", "aged_until", "breaker", "breaker_before",
        "expired", "group", "has_lanes", "key_field", "key_rate", "lanes", "limited_ms",
        "now_ms", "opened_ms", "prepared_for", "priority_field", "rate", "rules",
    )  # fmt: skip

    def __init__(self, group: Group) -> None:
        self.group = group

        self.key_field = self.priority_field = b""
        self.has_lanes = False
        self.lanes: Lanes | None = None
        # The settings that the lanes were built for.
        self._lane_settings = ("", "", 0, "")

        self.rate = Rate()
        self.rules = KeyRules()
        self.key_rate = KeyRate(self.rules)
        self.breaker = Breaker()
        # The number of the last command that changed the breaker, then the breaker's
        # failures and is_open before that command. Undoing a script restores them.
        self.breaker_before = -1, 0, False
        self._rate_settings = ("", "")  # The values of rate and key-rate.
        # When each claimed entry was charged to a rate or the breaker, for refund().
        self._charged_ms: dict[EntryID, int] = {}

        self.now_ms = 0  # The latest time that tick() was given.
        # When a poll last used up all that the rate or the keys' limits allowed.
        self.limited_ms = 0
        self.added_seen = 0  # The stream's entries_added at the last look-ahead.
        # The search for owed entries that are too old starts at this ID. Any owed entry
        # below it was redriven, and so never expires.
        self.aged_until: EntryID = MIN_ID
        # Pending entries that XPOLL EXPIRED delivered as too old. Their acks and
        # failures do not count for the breaker.
        self.expired: set[EntryID] = set()
        # When a changed key rule, such as a resume, last opened a lane while no lane
        # was open.
        self.opened_ms = 0
        # The number of the command whose poll has already read ahead. If that poll is
        # restarted after a load, it does not read ahead again.
        self.prepared_for = -1
        # This group's part of the ledger's memory totals, as of the last count.
        self._lane_bytes = self._exempt_bytes = 0

    def configure(self, settings: Settings) -> None:
        key, priority = settings.group_key_field, settings.group_priority_field
        self.key_field = key.encode("utf-8", "surrogateescape")
        self.priority_field = priority.encode("utf-8", "surrogateescape")
        self.has_lanes = bool(key or priority)

        key_rate = settings.group_key_rate if key else "none"
        self._configure_rates(settings.group_rate, key_rate)
        self.breaker.configure(settings.group_breaker)
        if not self.breaker.count:
            self.close_breaker()

        lane_settings = key, priority, settings.group_key_max_in_flight, key_rate
        if lane_settings != self._lane_settings:
            self._lane_settings = lane_settings
            self.drop_lanes()

        # Without a key-field, the group's rules are kept but have no effect.
        self.rules = self.group.ensure_key_rules() if key else KeyRules()
        self.key_rate.rules = self.rules

    def follow_rules(self, keys: list[bytes]) -> None:
        """Apply the changed rules of these keys to their lanes."""
        lanes = self.lanes
        if lanes is None:
            return

        had_work = lanes.ready > 0
        for key in keys:
            if (lane := lanes.by_key.get(key)) is not None:
                lanes.follow_rule(self.group, lane, self.now_ms)
        if lanes.ready and not had_work:
            self.opened_ms = self.now_ms

    def _configure_rates(self, rate: str, key_rate: str) -> None:
        """Apply the settings rate and key-rate. A changed rate keeps its record of
        recent deliveries, unless it is turned off."""
        if (rate, key_rate) == self._rate_settings:
            return

        self._rate_settings = rate, key_rate
        self._charged_ms.clear()
        self._configure_rate(self.rate, rate)
        self._configure_rate(self.key_rate, key_rate)

        if self.rate.count:
            self.rate.windows = self.group.ensure_windows().rate
        if self.key_rate.count:
            self.key_rate.windows = self.group.ensure_windows().key_rate

    def _configure_rate(self, limit: RateLimit, text: str) -> None:
        was_on = limit.count > 0
        limit.configure(text)
        if was_on and not limit.count:
            self.group.touch()
            limit.windows.clear()

    # --- lanes and their memory

    def lane_of(self, key: bytes) -> Lane | None:
        return None if self.lanes is None else self.lanes.by_key.get(key)

    def lane_of_pending(self, id_: EntryID) -> Lane | None:
        lanes = self.lanes
        if lanes is None:
            return None
        return lanes.in_flight.get(id_) or lanes.awaiting_redelivery.get(id_)

    def count_packed(self) -> int:
        """Count the new entries that are packed into bitmaps because of a pause."""
        return 0 if self.lanes is None else self.lanes.packed

    def bitmaps_per_mask(self) -> int:
        """Estimate how many bitmaps of paused keys one stream node has, at most."""
        return 0 if self.lanes is None else min(len(self.lanes.tails), _NODE_ENTRIES)

    def before_clearing(self, masks: int) -> None:
        """Call before entries leave ``masks`` stream nodes at once. If updating the
        paused keys' bitmaps there would stall the server, drop the lanes instead: they
        are rebuilt in slices."""
        if masks * self.bitmaps_per_mask() > _CLEARED_BITMAPS_MAX:
            self.drop_lanes()

    def build_lanes(self) -> Lanes:
        """Create empty lanes, which the look-ahead then fills."""
        group = self.group
        lanes = Lanes(group.settings.group_key_max_in_flight, self.key_rate, self.rules)
        lanes.unread_pending.extend(group.pending)
        group.passed_over.rewind()
        group.ledger.lookahead_groups += 1
        self.lanes, self.added_seen = lanes, group.stream.entries_added
        return lanes

    def drop_lanes(self) -> None:
        self._charged_ms.clear()
        if self.lanes is not None:
            DroppedLanes(self.lanes, self.group.ledger).free_some(self.now_ms)
            self.lanes = None
            self.group.ledger.lookahead_groups -= 1
            self.count_memory()

    def count_memory(self) -> int:
        """Return the memory of the lanes and of the rates' windows, and update the
        server's totals."""
        lanes, ledger = self.lanes, self.group.ledger
        size = exempt = 0
        if lanes is not None:
            size = lanes.memory_bytes
            windows = self.key_rate.memory_bytes + self.rate.memory_bytes
            exempt = windows + lanes.exempt_bytes

        ledger.lookahead_bytes += size + exempt - self._lane_bytes - self._exempt_bytes
        ledger.exempt_bytes += exempt - self._exempt_bytes
        self._lane_bytes, self._exempt_bytes = size, exempt
        return size + exempt

    def free_bytes(self, lanes: Lanes) -> int:
        """Return how much more memory the lanes may use, by the group's limit and the
        server's.

        Rate windows and paused keys do not count: polls do not shrink them, so once
        they had filled the limit the group would stop.
        """
        self.count_memory()
        size, ledger = lanes.memory_bytes, self.group.ledger
        total = ledger.lookahead_bytes - ledger.exempt_bytes
        total_max = ledger.settings.lookahead_max_bytes

        # Any group may fill three quarters of the server's limit. The last quarter is
        # reserved for groups that use less than an equal share.
        share = total_max // ledger.lookahead_groups
        in_share = min(share - size, total_max - total)
        in_server = max(total_max // 4 * 3 - total, in_share)

        in_group = self.group.settings.group_max_lookahead_bytes - size
        return min(in_group, max(in_server, _GUARANTEED_BYTES - size))

    def waits_for_memory(self) -> bool:
        """Whether the look-ahead could go on if other groups used less memory."""
        lanes, own_max = self.lanes, self.group.settings.group_max_lookahead_bytes
        if lanes is None or not self.unseen or lanes.memory_bytes >= own_max:
            return False
        return self.free_bytes(lanes) <= 0

    @property
    def unseen(self) -> int:
        """The number of entries that the look-ahead has yet to read into lanes."""
        group = self.group
        passed_over = group.passed_over
        up_to_head = passed_over.count if self.lanes is None else passed_over.unseen
        return up_to_head + group.stream.length - group.entries_up_to_head

    def count_stale(self, lanes: Lanes) -> int:
        """Count the entries that the lanes list as new, but that no longer are."""
        passed_over = self.group.passed_over
        return lanes.hints + lanes.packed - passed_over.count + passed_over.unseen

    def needs_sweep(self, lanes: Lanes) -> bool:
        """Whether the lanes list so many entries that are no longer new that a pass
        over all lanes is worthwhile."""
        if lanes.is_sweeping:
            return True
        stale = self.count_stale(lanes)
        if stale <= 0:
            return False

        # If the sweep fits into one slice, do it at once. Otherwise wait until a
        # quarter is stale, or a sixteenth if the lanes' memory is used up.
        size = lanes.hints + len(lanes.by_key)
        is_small = size <= self.group.ledger.lookahead_slice
        return is_small or stale * (4 if self.free_bytes(lanes) > 0 else 16) > size

    def has_work(self) -> bool:
        """Whether the look-ahead could go on now."""
        lanes = self.lanes
        if lanes is None:
            return self.has_lanes and self.group.resident
        if lanes.unread_pending or lanes.to_pack or self.needs_sweep(lanes):
            return True
        return self.unseen > 0 and self.free_bytes(lanes) > 0

    # --- what the group tells its limits

    def note_changed(self, ids: Collection[EntryID]) -> None:
        """Note that these pending entries changed state, or were finished."""
        if self._charged_ms:
            for id_ in ids:
                self._charged_ms.pop(id_, None)
        if self.expired:
            pending = self.group.pending
            self.expired.difference_update([id_ for id_ in ids if id_ not in pending])

        lanes = self.lanes
        if lanes is not None:
            lanes.note_changed(self.group, ids)
            if lanes.unread_pending:
                self.schedule_lookahead()

    def note_owed(self, ids: list[EntryID]) -> None:
        """Note that these entries now await redelivery, and so can become too old."""
        redriven = self.group.dead_letters.redriven
        for id_ in ids:
            if id_ < self.aged_until and id_ not in redriven:
                self.aged_until = id_
        self.note_changed(ids)

    def refund(self, ids: Sequence[EntryID]) -> None:
        """Undo what these claimed entries were charged to the rates and the breaker,
        because their jobs never started."""
        lanes = self.lanes
        for id_ in ids:
            at_ms = self._charged_ms.pop(id_, None)
            if at_ms is None:
                continue

            self._refund(self.rate, WHOLE_GROUP, at_ms)
            self.breaker.refund(id_)
            if lanes is not None and (lane := lanes.in_flight[id_]).key:
                self._refund(self.key_rate, lane.key, at_ms)
                lanes.place(lane)

            if self.group.has_refused_poll:
                self.group.ready()

    def _refund(self, limit: RateLimit, key: bytes, at_ms: int) -> None:
        self.group.touch()
        if limit.refund(key, at_ms, self.now_ms):
            self.group.ledger.changes.append(Refunded(self.group, key, at_ms))

    def return_turns(self, ids: Sequence[EntryID]) -> None:
        """Move the lanes of entries that were given back unstarted to the front of the
        round robin. Otherwise a worker that gives back every other entry could starve
        one of two keys."""
        lanes = self.lanes
        if lanes is not None:
            for id_ in reversed(ids):
                if (lane := lanes.awaiting_redelivery.get(id_)) is not None:
                    lanes.move_to_front(lane)

    def unexpired(self, ids: list[EntryID]) -> list[EntryID]:
        """Return the IDs without those that were delivered as too old. Only the
        outcomes of the others count for the breaker."""
        expired = self.expired
        return [id_ for id_ in ids if id_ not in expired] if expired else ids

    def _remember_breaker(self) -> None:
        """Save the breaker's state before the current command first changes it."""
        command, breaker = self.group.ledger.commands_done, self.breaker
        if self.breaker_before[0] != command:
            self.breaker_before = command, breaker.failures, breaker.is_open

    def note_failures(self, count: int, now_ms: int) -> None:
        self._remember_breaker()
        breaker = self.breaker
        if breaker.fail(count, now_ms):
            self.group.ledger.notices.append(
                f"{self.group}: its circuit breaker is open after {breaker.failures}"
                f" failures in a row: one entry goes out every {breaker.pause_ms} ms"
                f" until one is acknowledged"
            )

    def close_breaker(self) -> None:
        if self.breaker.failures:
            self._remember_breaker()
        if self.breaker.reset():
            self.group.ledger.notices.append(
                f"{self.group}: its circuit breaker is closed again"
            )
            if self.group.has_refused_poll:
                self.group.ready()

    # --- time

    def tick(self, now_ms: int) -> None:
        """Advance the time: end the timed pauses that are over, and drop old deliveries
        from the rates' windows. Either can open lanes."""
        self.now_ms = max(self.now_ms, now_ms)
        if self._resume_ms() <= now_ms:
            self._end_pauses(now_ms)

        if self.rate.count:
            self.rate.tick(now_ms)

        key_rate, lanes = self.key_rate, self.lanes
        budget = SLICES_MAX * max(self.group.ledger.lookahead_slice, 100)
        while budget and key_rate.next_ms <= now_ms:
            budget -= 1
            # If the window becomes empty, the next checkpoint must delete its record.
            self.group.touch()
            key = key_rate.slide_next(now_ms)
            if lanes is not None and (lane := lanes.by_key.get(key)) is not None:
                lanes.place(lane)

    def _end_pauses(self, now_ms: int) -> None:
        """End some of the pauses that are due, and leave the rest to the timer."""
        ledger = self.group.ledger
        self.follow_rules(self.rules.end_pauses(now_ms + ledger.wall_ahead_ms))
        if self.has_due_pauses():
            self.group.set_timer_at(now_ms)

        # No change is recorded, so ask for the recount of the memory here.
        ledger.resized[self.group] = None

    def has_due_pauses(self) -> bool:
        """Whether the last tick() has left pauses whose time is up."""
        return self._resume_ms() <= self.now_ms

    def _resume_ms(self) -> int:
        """When the next timed pause ends."""
        wall_ms = self.rules.next_ms
        return NEVER if wall_ms == NEVER else wall_ms - self.group.ledger.wall_ahead_ms

    def capacity(self) -> int:
        """Return how many entries the group's rate and its breaker allow now."""
        return min(self.rate.capacity, self.breaker.capacity(self.now_ms))

    def charge(self, count: int) -> None:
        """Charge a poll's ``count`` deliveries to the group's rate and its breaker."""
        if self.rate.count:
            self.group.touch()
            self.rate.charge(count, self.now_ms)
            self._journal_charges(self.rate, [WHOLE_GROUP], count, self.rate.slot_ms)

        if self.breaker.is_open:
            self.breaker.since_ms = self.now_ms
            # note_claims() sets the probe's ID, unless NOACK leaves no claim.
            self.breaker.probe = 0

        if self.waits_for_keys() or not self.rate.capacity:
            self.limited_ms = self.now_ms

    def journal_key_charges(self, keys: list[bytes]) -> None:
        """Journal one delivery for each key. A key with a rate of its own may have
        another slot length, so there is one change for each length."""
        rate = self.key_rate
        if not self.rules.count:
            self._journal_charges(rate, keys, 1, rate.slot_ms)
            return

        by_slot: dict[int, list[bytes]] = {}
        for key in keys:
            by_slot.setdefault(rate.slot_ms_of(key), []).append(key)
        for slot_ms, slot_keys in by_slot.items():
            self._journal_charges(rate, slot_keys, 1, slot_ms)

    def _journal_charges(
        self, limit: RateLimit, keys: list[bytes], count: int, slot_ms: int
    ) -> None:
        """Journal that each key was just charged ``count`` deliveries."""
        if keys:
            group = self.group
            group.ledger.changes.append(
                Charged(group, keys, count, self.now_ms, limit.window_ms, slot_ms)
            )

    def note_claims(self, owed: list[EntryID], new: list[EntryID]) -> None:
        """Remember when a poll's claimed entries were charged, in case of a refund."""
        # An entry that was delivered as too old can be redelivered as an ordinary one,
        # if max-age-ms was raised or the clock was set back.
        if self.expired:
            self.expired.difference_update(owed)

        breaker = self.breaker
        if (owed or new) and (
            self.rate.count or self.key_rate.count or breaker.is_open
        ):
            ids = owed + new
            self._charged_ms.update(dict.fromkeys(ids, self.now_ms))
            if breaker.is_open:
                breaker.probe = ids[0]

    def waits_for_keys(self) -> bool:
        """Whether entries wait in lanes, and all their keys are at a limit."""
        lanes = self.lanes
        return lanes is not None and lanes.blocked > 0 and not lanes.ready

    def is_blocked(self) -> bool:
        """Whether a poll would deliver no new or owed entry, even if it read ahead."""
        if not self.capacity():
            return True
        lanes = self.lanes
        if lanes is None or lanes.ready or self.has_work():
            return False

        # With max-age-ms, a poll must run all the same, as only polls finish old
        # entries. That makes room in the lanes for unread entries, and in a backlog
        # that paused keys have filled.
        may_need_room = self.unseen or self.rules.paused
        return not (self.group.settings.group_max_age_ms and may_need_room)

    def schedule_lookahead(self) -> None:
        """Have the group's timer go on with the look-ahead."""
        if self.has_lanes:
            self.group.set_timer_at(self.now_ms + _LOOKAHEAD_DELAY_MS)

    def set_timer(self, *, is_urgent: bool = False) -> None:
        """Set the group's timer for the next step of the look-ahead, and for the time
        at which a refused poll could succeed."""
        # At the latest, fire when the keys' rate windows can all be freed.
        group, due_ms = self.group, self.key_rate.last_ms

        if group.has_refused_poll:
            due_ms = min(self.key_rate.next_ms, self._resume_ms())
            if self.rules.paused and group.settings.group_max_age_ms:
                # Entries of paused keys become too old, and only a poll finishes them.
                due_ms = min(due_ms, self.now_ms + _RETRY_MS)
            if not self.rate.capacity:
                due_ms = min(due_ms, self.rate.next_ms)
            if not self.breaker.capacity(self.now_ms):
                due_ms = min(due_ms, self.breaker.probe_ms)
        if self.has_due_pauses():
            due_ms = self.now_ms

        if self.has_work():
            delay_ms = 0 if is_urgent else _LOOKAHEAD_DELAY_MS
            if group.ledger.writes_are_barred:  # Writes are paused or refused.
                timers = 0 if group.has_refused_poll else len(group.ledger.deadlines)
                delay_ms = max(_RETRY_MS, _RETRY_SPACING_MS * timers)
            due_ms = min(due_ms, self.now_ms + delay_ms)
        elif self.lanes is not None:
            self.count_memory()
            if not self.unseen:
                # All entries are read. This makes the next XADD call
                # schedule_lookahead().
                group.stream.heads_max = MAX_ID
            else:
                is_shared = self.waits_for_memory()
                warn_lookahead(group, is_shared=is_shared)
                if group.has_refused_poll and is_shared:
                    # Nothing signals that other groups have freed memory, so wake the
                    # readers later to try again. Waking clears has_refused_poll, so
                    # this repeats only while some reader is refused again.
                    due_ms = min(due_ms, self.now_ms + _RETRY_MS)

        if due_ms != NEVER:
            group.set_timer_at(due_ms)
