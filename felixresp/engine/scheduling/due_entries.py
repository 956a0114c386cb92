"""Append what is due: scheduled entries and cron runs, one bounded slice at a time."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from datetime import tzinfo
from typing import TYPE_CHECKING, Final

from felixresp.engine.changes import CronAdvanced, CronJob
from felixresp.engine.due import NEVER
from felixresp.engine.errors import NotResident
from felixresp.engine.ids import MAX_ID
from felixresp.engine.scheduling.cron import (
    SET_BACK_MS,
    append_run,
    cron_of,
    record,
    run_fields,
)
from felixresp.engine.scheduling.cron_lines import BadCronLine
from felixresp.engine.scheduling.cron_times import last_time, next_time
from felixresp.engine.scheduling.schedule import Schedule
from felixresp.engine.streams import unique
from felixresp.engine.streams.nodes import decode_fields
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.stream_settings import outbox_ms
from felixresp.job_format import OUTBOX_MS, is_task_stream

if TYPE_CHECKING:
    from felixresp.engine.keys.keyspace import Keyspace

# The work that one slice may do, which takes a few milliseconds. Appending a small
# entry costs 1, and the other costs are in that unit.
SLICE: Final = 250
_COST_BYTES: Final = 1024  # An entry costs 1 more for each such amount of bytes.
_LINE_COST: Final = 10  # Computing the next time of a cron line.
_LOAD_COST: Final = 60  # Loading evicted data from the store.
_CACHED_LINES_MAX: Final = 2000  # Cron lines whose next time is cached.
# A node is not compacted if its next entry is due within this time.
_SOON_MS: Final = 10_000
_RETRY_MS: Final = 60_000  # The delay before retrying a stream that has no IDs left.
_OVERDUE_MS: Final = 1000  # An entry that is less late than this counts as on time.


def append_due(
    keyspace: Keyspace,
    wall_ms: int,
    load: Callable[[NotResident], None],
    find_zone: Callable[[bytes], tzinfo | None],
    budget: int = SLICE,
) -> bool:
    """Run one slice, and return True if more is due. ``load`` is called to load what a
    NotResident names."""
    due_queues = keyspace.ledger.due_queues
    work = _Slice(keyspace, wall_ms, load, find_zone)

    # Cron first gets half of the budget, so neither kind of work starves the other.
    work.run_cron((budget + 1) // 2)
    work.run_schedules(budget)
    work.run_cron(budget)

    return (
        due_queues.schedules.first(wall_ms) is not None
        or due_queues.cron_runs.first(wall_ms) is not None
        or due_queues.cron_by_last_run.first(_set_back_threshold(wall_ms)) is not None
    )


def is_due(keyspace: Keyspace, wall_ms: int) -> bool:
    """Tell cheaply whether append_due() may have work."""
    due_queues = keyspace.ledger.due_queues
    set_back = due_queues.cron_by_last_run.soonest_ms <= _set_back_threshold(wall_ms)
    return set_back or due_queues.soonest_ms() <= wall_ms


def _set_back_threshold(wall_ms: int) -> int:
    """Return the time up to which items of ``cron_by_last_run`` show a clock that was
    set back. That queue holds the negated time of each schedule's last run or SET."""
    return -(wall_ms + SET_BACK_MS + 1)


def _counts_as_age(stream: Stream, late_ms: int) -> bool:
    """Whether an entry that is appended so late must state that, for max-age-ms.

    Only task workers expect that field, so other streams' entries stay as written.
    """
    return (
        late_ms >= _OVERDUE_MS
        and is_task_stream(stream.settings.unique_field)
        and stream.has_max_age()
    )


def _aged(fields: list[bytes], late_ms: int) -> list[bytes]:
    """Add to the age that an entry has before its ID is made, as an outbox does."""
    pairs = zip(fields[::2], fields[1::2], strict=True)
    others = [word for pair in pairs if pair[0] != OUTBOX_MS for word in pair]
    return [*others, OUTBOX_MS, b"%d" % (outbox_ms(fields) + late_ms)]


class _Slice:
    def __init__(
        self,
        keyspace: Keyspace,
        wall_ms: int,
        load: Callable[[NotResident], None],
        find_zone: Callable[[bytes], tzinfo | None],
    ) -> None:
        self._keyspace = keyspace
        self._due_queues = keyspace.ledger.due_queues
        self._wall_ms = wall_ms
        self._load = load
        self._find_zone = find_zone
        self._cost = 0
        # By line, zone and first missed time, which many schedules may share.
        self._last_times: dict[tuple[bytes, bytes, int], int] = {}

    # --- scheduled entries

    def run_schedules(self, budget: int) -> None:
        """Append due entries. All streams share the budget, so that one stream's
        backlog delays no other stream."""
        queue, due = self._due_queues.schedules, list[Schedule]()
        while len(due) < budget and (timer := queue.pop(self._wall_ms)) is not None:
            schedule = timer[0]
            schedule.timer_at_ms = NEVER
            due.append(schedule)

        try:
            # Begin with the stream that came due last. Streams with a backlog then come
            # at the end, and get the budget that the others have not used.
            for remaining in range(len(due), 0, -1):
                if self._cost < budget:
                    share = max((budget - self._cost) // remaining, 1)
                    self._append_due_entries(due[remaining - 1], self._cost + share)
        finally:
            # Each schedule needs its timer again, even if a load has failed.
            for schedule in due:
                due_ms = schedule.next_ms()
                if schedule.stream.last_id == MAX_ID:
                    due_ms = max(due_ms, self._wall_ms + _RETRY_MS)
                schedule.set_timer(due_ms)

    def _append_due_entries(self, schedule: Schedule, cost_max: int) -> None:
        stream = schedule.stream
        if not self._exists(stream):
            return

        while stream.last_id != MAX_ID:
            try:
                found = schedule.first_due(self._wall_ms)
                if found is None:
                    return
                page, position, ticket, entry = found
                fields = decode_fields(entry)
                if _counts_as_age(stream, late_ms := self._wall_ms - page.due_ms):
                    fields = _aged(fields, late_ms)
                stream.append_next(self._wall_ms, fields)
            except NotResident as missing:
                self._load(missing)
                self._cost += _LOAD_COST
                # Try again at once: the cache may evict the node before the next slice.
                continue

            schedule.remove(page, bytes((position,)))
            if page.due_ms > self._wall_ms + _SOON_MS:
                schedule.compact(page)
            unique.follow(stream, fields, ticket, stream.last_id)

            self._cost += 1 + len(entry) // _COST_BYTES
            if self._cost >= cost_max:
                return

    # --- cron

    def run_cron(self, budget: int) -> None:
        """Run the cron schedules that are due. After the clock was set far back,
        compute the next times of the affected ones again, without running them."""
        due_queues, wall_ms = self._due_queues, self._wall_ms
        while self._cost < budget:
            set_back = due_queues.cron_by_last_run.first(_set_back_threshold(wall_ms))
            found = set_back or due_queues.cron_runs.first(wall_ms)
            if found is None:
                return

            self._cost += 1
            stream, job = found[0].stream, found[1]
            if self._exists(stream):
                if set_back is None:
                    self._append_run(stream, job)
                next_ms = self._next_run_ms(stream, job)
                record(CronAdvanced(stream, job.name, next_ms, wall_ms))

    def _append_run(self, stream: Stream, job: CronJob) -> None:
        """Append the entry of a run. Skip the run if a duplicate still waits, or if the
        stream has no IDs left."""
        fields = run_fields(job, job.next_ms)
        if _counts_as_age(stream, self._wall_ms - job.next_ms):
            # The entry stands for all missed runs, so it is as old as the last one.
            fields = _aged(fields, self._wall_ms - self._last_missed_ms(job))
        digest = unique.digest_of(stream.settings, fields)
        self._cost += len(job.entry) // _COST_BYTES

        while stream.last_id != MAX_ID:
            try:
                if unique.waiting_duplicate(stream, digest, fields, self._wall_ms):
                    break
                append_run(stream, job.name, fields, self._wall_ms)
                unique.note(stream, digest, stream.last_id, self._wall_ms)
            except NotResident as missing:
                self._load(missing)
                self._cost += _LOAD_COST
            else:
                return

        cron_of(stream).skipped.add(job.name)

    def _last_missed_ms(self, job: CronJob) -> int:
        """Return the last time that is due, or the first if the line or the zone is
        invalid here."""
        key, wall_ms = (job.line, job.zone, job.next_ms), self._wall_ms
        if key not in self._last_times and (zone := self._find_zone(job.zone)):
            self._cost += _LINE_COST * ((wall_ms - job.next_ms) // 1000).bit_length()
            with suppress(BadCronLine):
                self._last_times[key] = last_time(job.line, zone, job.next_ms, wall_ms)
        return self._last_times.get(key, job.next_ms)

    def _next_run_ms(self, stream: Stream, job: CronJob) -> int:
        """Return the time of the schedule's next run, or log why it has none and return
        NEVER. RESTORE or another server may have brought a line or zone that is invalid
        here."""
        cache, wall_ms = self._due_queues.next_times, self._wall_ms
        since_ms, next_ms = cache.get((job.line, job.zone), (0, 0))
        if since_ms <= wall_ms < next_ms:
            return next_ms

        self._cost += _LINE_COST
        zone, reason = self._find_zone(job.zone), "unknown time zone"
        if zone is not None:
            try:
                next_ms = next_time(job.line, zone, wall_ms)
            except BadCronLine as error:
                reason = str(error)
            else:
                if len(cache) >= _CACHED_LINES_MAX:
                    cache.clear()
                cache[job.line, job.zone] = wall_ms, next_ms
                return next_ms

        name, key = (text[:200].decode("latin-1") for text in (job.name, stream.key))
        line = f"cron schedule {name!r} of {key!r} has no next time: {reason}"
        self._keyspace.ledger.notices.append(line)
        return NEVER

    def _exists(self, stream: Stream) -> bool:
        """Whether the stream still exists. If its key has expired, this check removes
        it, with all that it has scheduled."""
        return self._keyspace.is_current(stream)
