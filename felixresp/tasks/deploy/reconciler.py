"""One worker's part in keeping a queue as the running releases declare it.

A release stores its settings when it begins, and they are reverted when it has ended.
In between nothing writes them, so an operator's change stands. A schedule stays while
any release declares it. Where two differ, the one that began later decides.

A legacy worker is one of 0.3.0, which records nothing. While one is connected, what
it may have stored is left alone.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Collection
from itertools import chain

from felixresp.client.round_trips import RoundTrips, ask, fields_of
from felixresp.job_format import side_key
from felixresp.tasks.cron import Cron
from felixresp.tasks.deploy import schedules, settings
from felixresp.tasks.deploy.members import Members
from felixresp.tasks.deploy.names import check_name
from felixresp.tasks.deploy.schedules import Stored
from felixresp.tasks.deploy.settings import MARKED, UNMARKED, Marks
from felixresp.tasks.deploy.streams import find_others, with_jobs
from felixresp.tasks.queues import Queue

_ABSENT_S = 3.0  # How long a worker may be missed before it counts as gone.
_RECONNECT_S = 15.0  # After an outage, others may take that long to notice its end.
_MOVE_S = 0.2  # A schedule that is due sooner might fire in both streams.
_QUEUES_A_SECOND = 30
_SLOWDOWN_MAX_S = 10
# The last field of a schedule that was missing, and that no legacy worker declares.
_PROVISIONAL = "provisional", "1"


class Reconciler:
    def __init__(
        self,
        queue: Queue,
        consumer: str,
        other_queues: Collection[str] = (),
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        # Added to each pause, so that many queues cost little more than a few.
        self.slowdown_s = min(len(other_queues) // _QUEUES_A_SECOND, _SLOWDOWN_MAX_S)
        self.members = Members(queue, consumer, self.slowdown_s)
        self.with_jobs: list[str] = []  # Of the streams outside the partitions.
        self.next_run_s = math.inf  # Of a schedule, in Unix time.
        self._queue = queue
        self._settings = settings.declared(queue)
        self._before = side_key(queue.name, "before")
        self._other_queues = other_queues
        self._others: list[str] = []
        self._clock = clock
        self._since: dict[str, float] = {}  # Of what each pass has found undone.
        self._grace_until = 0.0

    @property
    def is_waiting(self) -> bool:
        """Whether the last pass has left something for a later one."""
        return bool(self._since)

    def set_up(self, stream: str) -> RoundTrips[None]:
        """Unless that is done already."""
        mark = (yield from settings.read_marks([stream]))[stream]
        if mark == MARKED or (
            mark == UNMARKED and (yield from self.members.has_legacy_workers([stream]))
        ):
            return
        yield from check_name(self._queue, stream)
        yield from ask(*settings.set_up(self._queue, stream, self._settings))

    def record(self) -> RoundTrips[None]:
        """Record the release, and the settings as a legacy worker has left them."""
        yield from self.members.record_release()
        streams = [self._queue.streams[0], self._queue.name]
        for stream, mark in (yield from settings.read_marks(streams)).items():
            if mark == UNMARKED:
                now = yield from settings.read(stream)
                yield [("HSETNX", self._before, *pair) for pair in now.items()]

    def begin(self) -> RoundTrips[None]:
        """Store what the release declares. The caller has checked the name."""
        marks, stored = yield from self._store_limits((yield from self._find_streams()))
        if (yield from self._has_legacy_workers(marks, stored)):
            yield from self._add_missing(marks.keys(), stored)
        else:
            yield from schedules.store(self._queue, self._outdated(stored), stored)

    def begin_in_first_stream(self) -> RoundTrips[None]:
        """The part of ``begin`` that needs no other shard."""
        marks, stored = yield from self._store_limits(self._queue.streams[:1])
        yield from self._add_missing(marks.keys(), stored)

    def note_outage(self) -> None:
        self._grace_until = self._clock() + _RECONNECT_S + self.slowdown_s
        self._others = []  # One may be no stream any more.

    def reconcile(self) -> RoundTrips[None]:
        """What the holder of the lease does, about once a second."""
        since, self._since = self._since, {}
        marks, stored = yield from self.scan()
        key = side_key(self._queue.name, "streams")
        if (yield [("SMISMEMBER", key, *marks)]) != [[1] * len(marks)]:
            yield [("SADD", key, *marks)]
        releases = yield from self.members.releases()
        running = [one for one in releases if one.is_running]
        if not running or running[-1].id != self.members.id:
            return
        wanted = dict(chain(*(one.settings.items() for one in running)))
        names = {name for one in running for name in one.schedules}
        left = [one for one in stored if one.name not in names]
        outdated, unmarked = self._outdated(stored), _unmarked(marks)
        if (left or outdated or unmarked) and (
            yield from self._has_legacy_workers(marks, left + stored)
        ):
            yield from schedules.delete(self._duplicates(stored))
        else:
            # A deleted stream has to be set up first.
            outdated = [one for one in outdated if marks[one.stream(self._queue)]]
            yield from schedules.store(self._queue, outdated, stored)
            yield from schedules.delete(
                one for one in left if self._has_lasted(one.name, since)
            )
            for stream in unmarked:
                if self._has_lasted(stream, since):
                    yield from ask(*settings.set_up(self._queue, stream, wanted))
        for one in releases:
            if not one.is_running and self._has_lasted(one.id, since):
                yield from settings.revert(self._queue, marks, one.settings, wanted)
                yield from self.members.forget_release(one.id)

    def scan(self) -> RoundTrips[tuple[Marks, list[Stored]]]:
        """The part of a pass that removes nothing: find stray jobs, and restore the
        release's schedules. Return the streams' marks, and the schedules found."""
        streams = yield from self._find_streams()
        self.with_jobs = yield from with_jobs(self._others)
        stored = yield from schedules.read(streams)
        marks = yield from settings.read_marks(streams)
        # XCRON would create a stream that was deleted.
        yield from self._add_missing({one for one in marks if marks[one]}, stored)
        names = {cron.name for cron in self._queue.crons}
        times = (one.next_s for one in stored if one.name in names)
        self.next_run_s = min(times, default=math.inf)
        return marks, stored

    def leave(self) -> RoundTrips[None]:
        """Legacy workers revert nothing, so the last worker does it for them."""
        queue = self._queue
        if not (yield from self.members.leave(queue.streams[0])):
            return
        marks = yield from settings.read_marks((yield from self._find_streams()))
        stored = yield from schedules.read(list(marks))
        if not (yield from self._has_legacy_workers(marks, stored)):
            return
        yield from self.members.forget_release(self.members.id)
        # One that began later has stored all its schedules in its first stream.
        theirs = set(_unmarked(marks)) - set(queue.streams[1:])
        yield from schedules.delete(
            one
            for one in stored
            if tuple(one.fields[-2:]) == _PROVISIONAL
            or (theirs and one.stream not in theirs)
        )
        before = fields_of(*(yield from ask(("HGETALL", self._before))))
        own = {name: self._settings[name] for name in before.keys() & self._settings}
        yield from settings.revert(queue, marks, own, before)

    def _store_limits(
        self, streams: list[str]
    ) -> RoundTrips[tuple[Marks, list[Stored]]]:
        """Return the streams' former marks, and their schedules."""
        marks = yield from settings.read_marks(streams)
        commands = (
            settings.change(stream, self._settings)
            if mark == MARKED
            else settings.set_up(self._queue, stream, self._settings)
            for stream, mark in marks.items()
        )
        yield from ask(*chain(*commands))
        return marks, (yield from schedules.read(streams))

    def _has_legacy_workers(
        self, marks: Marks, stored: list[Stored]
    ) -> RoundTrips[bool]:
        """They may have other partitions. The likeliest streams come first."""
        holders = (one.stream for one in stored)
        streams = [*_unmarked(marks)[:2], *self._others[:2], *holders, *marks]
        return (yield from self.members.has_legacy_workers(streams))

    def _add_missing(
        self, streams: Collection[str], stored: list[Stored]
    ) -> RoundTrips[None]:
        names = {one.name for one in stored}
        for cron in self._queue.crons:
            stream = cron.stream(self._queue)
            if cron.name not in names and stream in streams:
                yield from schedules.add(cron, (*cron.command(stream), *_PROVISIONAL))

    def _find_streams(self) -> RoundTrips[list[str]]:
        known = [*self._others, *self._other_queues]
        found = yield from find_others(self._queue, known)
        self._others = list(dict.fromkeys(self._others + found))
        return self._queue.streams + self._others

    def _outdated(self, stored: list[Stored]) -> list[Cron]:
        """The release's schedules to store now. A move waits while one is due."""
        now, copies = time.time(), schedules.by_name(stored)

        def is_outdated(cron: Cron) -> bool:
            stream, found = cron.stream(self._queue), copies.get(cron.name, [])
            if len(found) != 1:
                return True
            if found[0].stream != stream:
                return abs(found[0].next_s - now) >= _MOVE_S
            return not found[0].matches(cron.command(stream))

        return list(filter(is_outdated, self._queue.crons))

    def _duplicates(self, stored: list[Stored]) -> list[Stored]:
        """Our copy of each schedule that a legacy worker has stored elsewhere."""
        homes = {cron.name: cron.stream(self._queue) for cron in self._queue.crons}
        doubled = (some for some in schedules.by_name(stored).values() if len(some) > 1)
        return [one for one in chain(*doubled) if homes.get(one.name) == one.stream]

    def _has_lasted(self, finding: str, since: dict[str, float]) -> bool:
        now = self._clock()
        first = self._since[finding] = since.get(finding, now)
        return now >= max(first + _ABSENT_S, self._grace_until)


def _unmarked(marks: Marks) -> list[str]:
    """A stream without the group is not among them: who polls it sets it up."""
    return [stream for stream, mark in marks.items() if mark not in (None, MARKED)]
