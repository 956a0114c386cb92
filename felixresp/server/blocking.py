"""Clients that wait: parked by Block, served in the order of blocking.

After each command or EXEC, before anyone's next command, every touched key
serves its waiters: the same request is dispatched again. That goes on until nothing
they changed touches another key. One that still finds nothing stays at its place, with
its first deadline.

All XREAD waiters are tried; of one group's waiters no more once one has found nothing.
Those with NOACK are a line of their own, since they are served where the cap stops the
others; so are those with CLAIM and one idle time: they are also tried again when a
claim has been idle for so long.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from heapq import merge
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from felixresp.commands.context import Block, Outcome, Retry, Unfinished
from felixresp.engine.changes import (
    Appended,
    Change,
    Claimed,
    Delivered,
    Flushed,
    Renamed,
    Swapped,
)
from felixresp.engine.due import NEVER, DeadlineQueue
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.poll import has_nothing
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.nodes import total_bytes
from felixresp.engine.streams.stream import Stream
from felixresp.engine.value import Value
from felixresp.protocol.reply import Error, Reply

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection
    from felixresp.server.server import Server


Key = tuple[int, bytes]  # The fields are the database and the key.

_KEPT_BYTES_MAX: Final = 1024


class Waiter:
    """A connection's parked request. Workers wait for the same again and again, so it
    is kept for the next time, with a short request and its place: what is made now and
    freed after thousands of others would scatter Python's memory."""

    __slots__ = (
        "connection",
        "deadline_ms",
        "frozen_ids",
        "kept",
        "must_wait",
        "order",
        "parked",
        "place",
        "request",
        "timeout",
    )

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.request: Sequence[bytes] = ()
        self.place: WaitNode | None = None  # It leads to those of its other keys.
        self.order = 0
        self.deadline_ms = NEVER
        self.frozen_ids: Sequence[int] | None = None
        self.must_wait = False  # Its answer makes a change that it has to wait for.
        self.timeout: Reply = None
        self.parked = self.kept = False

    def begin(self, order: int, request: list[bytes], block: Block) -> None:
        if request != self.request:
            self.clear()
            self.request = request
            self.kept = len(block.keys) == 1 and total_bytes(request) <= _KEPT_BYTES_MAX
        self.order = order
        self.deadline_ms = NEVER if block.deadline_ms is None else block.deadline_ms
        self.frozen_ids = block.frozen_ids
        self.must_wait = block.no_ack
        self.timeout = block.timeout
        self.parked = True

    def stand_in(self, line: WaitQueue, group: Group | None) -> None:
        place = self.place
        if place is None or not self.kept:
            place = self.place = WaitNode(self, line)
        place.line, place.group = line, group
        line.append(place)

    def clear(self) -> None:
        """It holds nothing any more, and no place holds it."""
        while (place := self.place) is not None:
            self.place, place.other = place.other, None
        self.request, self.frozen_ids = (), None


class Waiters:
    """Every parked request: by key and group, and by deadline."""

    def __init__(self) -> None:
        self.awaited: dict[Key, BlockedKey] = {}
        # A connection stands here once, at its ``ends_ms``, however often it waits: by
        # then it may wait for something else, and longer.
        self.deadlines: DeadlineQueue[Connection] = DeadlineQueue(_is_next_end)
        self.claims_due: DeadlineQueue[WaitQueue] = DeadlineQueue(_is_next_claim)
        self._order = 0
        self.count = 0
        self.must_wait = 0  # This many of them have Waiter.must_wait.
        self._claiming = 0  # This many lines use CLAIM.

    @property
    def key_count(self) -> int:
        return len(self.awaited)

    @property
    def group_key_count(self) -> int:
        """Keys that also wake someone when they go away."""
        return sum(key.lines.keys() != {None} for key in self.awaited.values())

    def park(
        self, connection: Connection, request: list[bytes], block: Block
    ) -> Waiter:
        self._order += 1
        waiter = connection.last_waiter or Waiter(connection)
        waiter.begin(self._order, request, block)
        for key in block.keys:
            line = self._line(connection.db, key, block)
            if line.last is not None and line.last.waiter is waiter:
                continue  # It has named the key twice.
            group = line.group_in(connection.context.keyspace.get(connection.db, key))
            if group is not None and group.durable_claims:
                waiter.must_wait = True
            waiter.stand_in(line, group)
        self._end_in_time(waiter)
        self.count += 1
        self.must_wait += waiter.must_wait
        self.stay(waiter, block)
        return waiter

    def _line(self, db: int, key: bytes, block: Block) -> WaitQueue:
        """It is opened if nobody waits in that way yet."""
        awaited = self.awaited.get((db, key))
        if awaited is None:
            awaited = self.awaited[db, key] = BlockedKey(db, key)
        lines = awaited.lines.get(block.group)
        if lines is None:
            lines = awaited.lines[block.group] = []
        for line in lines:
            if line.no_ack == block.no_ack and line.min_idle_ms == block.min_idle_ms:
                return line
        lines.append(WaitQueue(awaited, block))
        self._claiming += block.min_idle_ms is not None
        return lines[-1]

    def _close(self, line: WaitQueue) -> None:
        """Nobody stands in it any more."""
        line.claim_ms = NEVER
        self._claiming -= line.min_idle_ms is not None
        awaited = line.awaited
        lines = awaited.lines[line.group_name]
        if len(lines) > 1:
            lines.remove(line)
            return
        del awaited.lines[line.group_name]
        if not awaited.lines:
            del self.awaited[awaited.db, awaited.key]

    def _end_in_time(self, waiter: Waiter) -> None:
        deadline_ms, connection = waiter.deadline_ms, waiter.connection
        if deadline_ms < connection.ends_ms:
            connection.ends_ms = deadline_ms
            self.deadlines.push(deadline_ms, connection)

    def stay(self, waiter: Waiter, block: Block) -> None:
        """It found nothing, and has told which claim it waits for."""
        if block.min_idle_ms is None:
            return
        place = waiter.place
        while place is not None:
            place.line.claim_ms = NEVER
            if block.idle_since_ms is not None:
                self._try_by(place.line, block.idle_since_ms + block.min_idle_ms)
            place = place.other

    def note(self, changes: list[Change], touched: dict[BlockedKey, None]) -> None:
        """The keys whose waiters are to be tried now are added to ``touched``."""
        for change in changes:
            if type(change) is Appended:  # The most common is known by its name.
                self._touch(change.target.db, change.target.key, touched)
            elif change.WAKES:
                self._wake(change, touched)
            elif self._claiming and isinstance(change, Delivered):
                self._note_claim(change.target, change.now_ms)
            elif self._claiming and isinstance(change, Claimed):
                self._note_claim(change.target, change.handed_ms)

    def _wake(self, change: Change, touched: dict[BlockedKey, None]) -> None:
        """The keys it touched on which someone waits."""
        if isinstance(change, Swapped):
            for awaited in self.awaited.values():
                if awaited.db in (change.first, change.second):
                    touched[awaited] = None
        elif isinstance(change, Flushed):
            for awaited in self.awaited.values():
                if awaited.db == change.db and awaited.key in change.gone:
                    touched[awaited] = None
        else:
            target = change.target
            value = target.stream if isinstance(target, Group) else target
            self._touch(value.db, value.key, touched)
            if isinstance(change, Renamed):
                self._touch(change.old_db, change.old_key, touched)

    def _touch(self, db: int, key: bytes, touched: dict[BlockedKey, None]) -> None:
        awaited = self.awaited.get((db, key))
        if awaited is not None:
            touched[awaited] = None

    def _note_claim(self, group: Group, since_ms: int) -> None:
        """A claim is idle since then: one day it may go to who waits with CLAIM."""
        awaited = self.awaited.get((group.stream.db, group.stream.key))
        if awaited is not None:
            for line in awaited.lines.get(group.name, ()):
                if line.min_idle_ms is not None:
                    self._try_by(line, since_ms + line.min_idle_ms)

    def _try_by(self, line: WaitQueue, due_ms: int) -> None:
        if due_ms < line.claim_ms:
            line.claim_ms = due_ms
            self.claims_due.push(due_ms, line)

    def remove(self, waiter: Waiter) -> None:
        waiter.parked = False
        self.count -= 1
        self.must_wait -= waiter.must_wait
        place = waiter.place
        while place is not None:
            place.line.remove(place)
            if not place.line.length:
                self._close(place.line)
            place = place.other
        if not waiter.kept:
            waiter.clear()

    def pop_claim(self, now_ms: int) -> BlockedKey | None:
        """A key where a claim is idle for as long as a line with CLAIM wants."""
        line = self.claims_due.pop(now_ms)
        if line is None:
            return None
        line.claim_ms = NEVER
        return line.awaited

    def pop_due(self, now_ms: int) -> Waiter | None:
        """A waiter whose deadline has come; it is removed."""
        while (connection := self.deadlines.first(NEVER)) is not None:
            due_ms, waiter = connection.ends_ms, connection.waiter
            if waiter is None or not waiter.parked:
                connection.ends_ms = NEVER
            elif waiter.deadline_ms != due_ms:
                connection.ends_ms = NEVER
                self._end_in_time(waiter)
            elif due_ms > now_ms:
                break
            else:
                connection.ends_ms = NEVER
                self.remove(waiter)
                return waiter
        return None


def _is_next_end(due_ms: int, connection: Connection) -> bool:
    return connection.ends_ms == due_ms


def _is_next_claim(due_ms: int, line: WaitQueue) -> bool:
    return line.claim_ms == due_ms


class BlockedKey:
    """A key that somebody waits for."""

    __slots__ = ("db", "key", "lines")

    def __init__(self, db: int, key: bytes) -> None:
        self.db = db
        self.key = key
        # They are kept by the group's name, which is None for XREAD.
        self.lines: dict[bytes | None, list[WaitQueue]] = {}

    def in_turn(self) -> Iterable[WaitNode]:
        """Those to try now, if they are parked still."""
        turns = [line.in_turn() for lines in self.lines.values() for line in lines]
        if len(turns) == 1:
            return turns[0]
        return merge(*turns, key=attrgetter("waiter.order"))

    def count(self, group_name: bytes | None) -> int:
        """How many wait for this group."""
        return sum(line.length for line in self.lines[group_name])


class WaitNode:
    """Where someone stands who waits for a key."""

    __slots__ = ("after", "before", "group", "line", "other", "waiter")

    def __init__(self, waiter: Waiter, line: WaitQueue) -> None:
        self.waiter = waiter
        self.line = line
        self.group: Group | None = None  # It asked this one last.
        self.other = waiter.place  # The same waiter stands there for another key.
        self.before: WaitNode | None = None
        self.after: WaitNode | None = None


class WaitQueue:
    """Those who wait for one key in the same way."""

    __slots__ = (
        "awaited", "claim_ms", "first", "group_name", "last", "length", "min_idle_ms",
        "no_ack",
    )  # fmt: skip

    def __init__(self, awaited: BlockedKey, block: Block) -> None:
        self.awaited = awaited
        self.group_name = block.group
        self.no_ack = block.no_ack
        self.min_idle_ms = block.min_idle_ms
        self.claim_ms = NEVER  # With CLAIM it is tried again at this time.
        self.first: WaitNode | None = None
        self.last: WaitNode | None = None
        self.length = 0

    def group_in(self, value: Value | None) -> Group | None:
        if self.group_name is None or not isinstance(value, Stream):
            return None
        return value.groups.get(self.group_name)

    def append(self, place: WaitNode) -> None:
        last = self.last
        if last is None:
            self.first = place
        else:
            last.after, place.before = place, last
        self.last = place
        self.length += 1

    def remove(self, place: WaitNode) -> None:
        before, after = place.before, place.after
        if before is None:
            self.first = after
        else:
            before.after = after
        if after is None:
            self.last = before
        else:
            after.before = before
        place.before = place.after = place.group = None
        self.length -= 1

    def in_turn(self) -> Iterable[WaitNode]:
        """A waiter that stays ends the turn of a group's line."""
        if self.group_name is not None and self.length > 1:
            return self._while_served()
        found = []
        place = self.first
        while place is not None:
            found.append(place)
            place = place.after
        return found

    def _while_served(self) -> Iterator[WaitNode]:
        while (place := self.first) is not None:
            yield place
            if place.waiter.parked:
                return


class Unblocker:
    """``touched`` are the keys whose waiters have not looked yet."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._waiters = server.waiters
        self._busy = False
        self.touched: dict[BlockedKey, None] = {}

    def note_all(self) -> None:
        """Everyone looks again."""
        self.touched.update(dict.fromkeys(self._waiters.awaited.values()))

    def serve_claims(self, now_ms: int) -> None:
        """Claims are idle for as long as someone who waits with CLAIM wants."""
        while key := self._waiters.pop_claim(now_ms):
            self.touched[key] = None
        self.serve()

    def serve(self) -> None:
        """Messages leave first, and what each waiter caused before the next one."""
        self._server.pushes.deliver()
        if self._busy:
            return
        self._busy = True
        try:
            while self.touched:
                for key in list(self.touched):
                    self.touched.pop(key, None)
                    for place in key.in_turn():
                        self._try(place)
                        self._server.pushes.deliver()
        finally:
            self._busy = False

    def _try(self, place: WaitNode) -> None:
        waiter = place.waiter
        server, connection, request = self._server, waiter.connection, waiter.request
        partition = server.partition
        ctx = connection.context
        if server.turn.running:
            server.give_time(ctx)
        else:
            server.read_clock(ctx)
        if not waiter.parked:  # The store failed, and the client was dropped.
            return
        if server.pause and server.pause.holds(connection, request):
            return  # It looks again at the end of the pause.
        if not _may_get(place, partition.keyspace, ctx.now_ms):
            return
        waiters = place.line.awaited.count(place.line.group_name)
        ctx.retry = Retry(waiter.deadline_ms, waiter.frozen_ids, waiters)
        began_ns = server.clock.ns()
        answer = server.dispatch(ctx, request)
        took_ns = server.clock.ns() - began_ns
        ctx.retry, ctx.not_run = None, False
        connection.last_calls.ns += took_ns
        if took_ns >= server.statistics.slow_ns:
            server.statistics.note_slow(ctx, request, took_ns)
        ledger = partition.keyspace.ledger
        claims, ledger.handed = ledger.handed, []
        if not partition.take_changes(ctx.now_ms):
            return
        if isinstance(answer, Block):
            self._waiters.stay(waiter, answer)
            server.timers.timer.touch()
            return
        assert not isinstance(answer, Unfinished)  # What waits for a key is short.
        self._waiters.remove(waiter)
        reply = answer.reply if isinstance(answer, Outcome) else answer
        connection.last_calls.failed += type(reply) is Error  # The call was counted.
        server.answer(connection, reply, claims)
        connection.resume()


def _may_get(place: WaitNode, keyspace: Keyspace, now_ms: int) -> bool:
    """Whether to run its request again."""
    line = place.line
    value = keyspace.get(line.awaited.db, line.awaited.key)
    if line.group_name is None:
        return isinstance(value, Stream)  # An XREAD waits on, whatever else is there.
    group = line.group_in(value)
    if group is None or group is not place.group:
        place.group = group
        return True  # It gets an error, or its consumer is made in the new group.
    return line.min_idle_ms is not None or not has_nothing(group, now_ms)
