"""Batches of changes, and the numbers that replies wait for.

``open_seq`` is the number that the batch being gathered will have. A must-wait
change raises ``watermark`` to it, and schedules the commit; a lazy change only
keeps its place, and rides along. Replies leave when ``durable`` has reached the
watermark they were encoded under. A batch ends on a command boundary.

On a slow disk, a commit waits a little for the clients that the last one answered.
Clients that work in step send again as soon as they are answered. Were the commit to
start with the first of them, the others would wait for the whole of it, and then for
their own. A wait is a part of a commit at most, and tried only while it pays.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

from felixresp.commands.operations.statistics import Calls
from felixresp.config import MiB, Settings
from felixresp.engine.changes import (
    Appended,
    Change,
    Created,
    Delivered,
    Finished,
    Flushed,
    Restored,
    StringSet,
    StringWritten,
    Swapped,
)
from felixresp.engine.groups.group import Group
from felixresp.engine.slots import SLOT_COUNT, hash_slot
from felixresp.server.net.output import Output
from felixresp.server.turn import Turn
from felixresp.storage.base import Batch, Store
from felixresp.storage.formats.codec import encode_changes

_BATCH_BYTES_MAX: Final = MiB
_BATCH_MS_MAX: Final = 5
_LAZY_MS_MAX: Final = 1000
_CHANGES_MAX: Final = 64  # So many are encoded together, before their commit.
_CHANGE_BYTES: Final = 64  # One change takes about this much beside its data.
_UNSYNCED_MS: Final = 100  # With durability none, a change waits in memory this long.
# Only slower commits are worth a wait: the loop's timers count in milliseconds.
_SLOW_S = 0.0015
_STALL_S = 0.03  # A longer commit counts as this: the disk stood still.
_SHARE = 0.3  # A wait may take this share of a commit's time.
_WEIGHT = 0.1  # The newest commit has this weight in the mean.
_PAYS = 0.2  # A wait has to bring this share of the clients that came.
_REST = 10  # After a wait that did not pay, this many commits do not wait.


class Committer:
    """Gathers changes, submits them, and releases what waited for them."""

    def __init__(
        self,
        store: Store,
        settings: Settings,
        loop: asyncio.AbstractEventLoop,
        turn: Turn,
        fatal: Callable[[str], None],
    ) -> None:
        self.durable = 0  # Every change up to this number is durable.
        self.watermark = 0
        self.open_seq = 1
        self.submitted = 0  # The newest batch that went to the store has this number.
        self.lazy_due_ms: int | None = None  # Lazy changes are committed by then.
        self._store = store
        self._loop = loop
        self._turn = turn
        self._fatal = fatal
        self.replies_wait = settings.durability == "always"
        self._delay_ms = 0 if self.replies_wait else settings.interval_ms
        self._has_interval = not self.replies_wait and settings.durability != "none"
        self._due_s = 0.0  # When the open batch's interval ends, on the loop's clock.
        if settings.durability == "none":
            self._delay_ms = _UNSYNCED_MS
        # Changes that wait for long leave the processor's caches: to encode and free
        # them then would stop everybody. But bytes cannot be spread over partitions.
        self._encodes_early = not self.replies_wait and store.partitions == 1
        self._changes: list[Change] = []
        self._encoded: list[bytes] = []  # These changes came before the others.
        self._bytes = 0  # All of them take about so much.
        self._opened_ms = 0
        self._committed_s = 0.0  # The last commit ended then, on the loop's clock.
        self.commits = Calls(b"commit")  # Each lasts until its changes are durable.
        self._begun_s = 0.0  # The store began with the next one then.
        self._under_way: deque[tuple[int, float]] = deque()  # These go on, since then.
        self._scheduled = False
        self._commit_delay = CommitDelay()
        self._waits = False  # The commit was put off for clients that will be back.
        # It ends the time between two commits, or the wait for clients.
        self._timer: asyncio.TimerHandle | None = None
        self._submitting = False
        self._blocks = False  # The store returns when a commit is over, as a disk does.
        self._begun = False  # The store has taken what the next commit is for.
        self.due = False  # The turn's end has to call end_turn().
        self._epochs: dict[int, int] = {}
        # These replies wait: for the newest number, and for those before it.
        self._newest_seq = 0
        self._newest: list[Output] = []
        self._holding: deque[tuple[int, list[Output]]] = deque()
        store.on_durable = self.note_durable

    def add(self, changes: list[Change], now_ms: int) -> None:  # noqa: PLR0912
        """Take the changes of one command or EXEC. In plain Python a call more would
        make each write 2% dearer."""
        must_wait = False
        gathered = self._changes
        for change in changes:
            data_bytes, waits = 0, True
            if type(change) is Appended:  # The most common are known by their names.
                data_bytes = len(change.entry)
            elif type(change) is Delivered:
                waits = change.target.durable_claims
            elif type(change) is StringSet:
                data_bytes = len(change.data)
            elif type(change) is not Finished and type(change) is not Created:
                if not change.DURABLE:
                    continue
                data_bytes, waits = _data_bytes(change), change.MUST_WAIT
            gathered.append(change)
            must_wait = must_wait or waits
            self._bytes += _CHANGE_BYTES + data_bytes
        if must_wait:
            if self.replies_wait:
                self.watermark = self.open_seq
            if not self._scheduled:
                self._schedule(now_ms)
            elif self._waits:
                self._end_soon()
        elif self._bytes and not self._scheduled and self.lazy_due_ms is None:
            self.lazy_due_ms = now_ms + _LAZY_MS_MAX
        if self._bytes >= _BATCH_BYTES_MAX or (
            now_ms - self._opened_ms >= _BATCH_MS_MAX
            and self._scheduled
            and self.replies_wait
            # In the turn of a slow commit, a batch opens with the time from before it.
            and self._loop.time() - self._committed_s >= _BATCH_MS_MAX / 1000
        ):
            self.commit()
        elif self._encodes_early and len(self._changes) >= _CHANGES_MAX:
            self._encode()

    def _encode(self) -> None:
        try:
            self._encoded.append(encode_changes(self._changes))
        except Exception as error:
            self._lose(error)
            raise
        self._changes = []

    def _clear(self) -> None:
        self._changes, self._encoded, self._bytes = [], [], 0

    def hold(self, seq: int, output: Output) -> None:
        """Flush ``output`` when ``seq`` is durable."""
        self._commit_delay.came(output)
        if seq != self._newest_seq:
            if self._newest:
                self._holding.append((self._newest_seq, self._newest))
                self._newest = []
            self._newest_seq = seq
        self._newest.append(output)

    def begin(self) -> None:
        """The disk starts on what was gathered, while the server does other work."""
        if self.watermark == self.open_seq and self._commit_delay.enough:
            batches, began_s = self._batches(), self._loop.time()
            try:
                self._begun = self._store.begin(batches)
            except Exception as error:
                self._lose(error)
                raise
            if self._begun:
                self._begun_s = began_s
                self.open_seq += 1
                self._clear()

    def commit(self, everything: bool = True) -> None:
        """Submit what was gathered, and finish what was begun. Lazy changes may stay
        behind that unless ``everything`` is asked for, as before a checkpoint."""
        waited, scheduled = self._waits, self._scheduled
        self._unschedule()
        if not self._bytes and not self._begun:
            return
        began_s = self._loop.time()
        since_s = self._begun_s if self._begun else began_s
        batches: list[Batch] = []
        if everything or not self._begun or self.watermark == self.open_seq:
            if self._bytes:
                batches, self.submitted = self._batches(), self.open_seq
                self._clear()
        elif self._bytes:  # They are lazy: one more write does not pay for them.
            self.lazy_due_ms = self._opened_ms + _LAZY_MS_MAX
        self._begun = False
        self._submitting = True
        try:
            self.open_seq = self._store.submit(batches) + 1
        except Exception as error:
            self._lose(error)
            raise
        finally:
            self._submitting = False
        self._committed_s = self._loop.time()
        self._commit_delay.committed(self._committed_s - began_s, waited=waited)
        self._blocks = self.durable >= self.open_seq - 1
        if self._blocks:
            self._count(since_s, self._committed_s)
        else:
            self._under_way.append((self.open_seq - 1, since_s))
            if self._has_interval and scheduled:
                self._loop.call_at(self._due_s, self._end_interval, self.open_seq - 1)
        self._release()
        self._store.keep_up()

    def _end_interval(self, seq: int) -> None:
        """If the batch is not durable yet, replies wait for it, as they do during an
        fsync: otherwise a crash would cost more than the interval."""
        if self._under_way and self._under_way[0][0] <= seq:
            self.watermark = max(self.watermark, seq)

    def abandon(self) -> None:
        """Forget what was gathered: the store lost changes before it."""
        self._unschedule()
        self._clear()
        self._begun = False
        self._under_way.clear()
        self._epochs.clear()
        self._holding.clear()
        self._newest = []
        self.watermark = self.submitted = self.durable

    @property
    def gathered_bytes(self) -> int:
        """About so much waits for the next commit."""
        return self._bytes

    @property
    def takes_more(self) -> bool:
        """A commit is due during which nobody will be served, and has not begun."""
        return self.due and self._scheduled and self._blocks and not self._begun

    @property
    def at_rest(self) -> bool:
        """No change and no reply is on its way."""
        return not (self._bytes or self._holding or self._newest)

    def _schedule(self, now_ms: int) -> None:
        self._opened_ms = now_ms
        self._scheduled = True
        if self._delay_ms:
            self._due_s = self._loop.time() + self._delay_ms / 1000
            self._timer = self._loop.call_at(self._due_s, self.commit)
        else:
            self._end_soon()

    def _end_soon(self) -> None:
        if self._turn.running:
            self.due = True
        else:
            self._turn.at_end(self.end_turn)

    def end_turn(self) -> None:
        """Commit, or wait for more."""
        self.due = False
        if self._waits:
            if self._commit_delay.enough:
                self.commit(everything=False)
        elif wait_s := self._commit_delay.wait_s():
            self._waits = True
            self._timer = self._loop.call_later(wait_s, self.commit)
        else:
            self.commit(everything=False)

    def _unschedule(self) -> None:
        self._scheduled = self._waits = False
        self.lazy_due_ms = None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _lose(self, error: Exception) -> None:
        self._fatal(f"the journal cannot be written: {error!r}; nothing was answered")

    def note_durable(self, seq: int) -> None:
        self.durable = max(self.durable, seq)
        if not self._submitting:
            while self._under_way and self._under_way[0][0] <= self.durable:
                self._count(self._under_way.popleft()[1], self._loop.time())
            self._release()

    def _count(self, since_s: float, until_s: float) -> None:
        self.commits.add(int((until_s - since_s) * 1_000_000_000))

    def _release(self) -> None:
        holding = self._holding
        while holding and holding[0][0] <= self.durable:
            self._answer(holding.popleft()[1])
        if self._newest and self._newest_seq <= self.durable:
            outputs, self._newest = self._newest, []
            self._answer(outputs)

    def _answer(self, outputs: list[Output]) -> None:
        """Workers get their entries first: they work while the others are answered. The
        newest of those is next, so a reader hears of an entry before its producer."""
        self._commit_delay.answered(outputs)
        others = []
        for output in outputs:
            if output.claims:
                output.flush()
            else:
                others.append(output)
        for output in reversed(others):
            output.flush()

    def _batches(self) -> list[Batch]:
        """One for each of the store's numbered partitions that the keys are in."""
        if self._store.partitions == 1:
            return [Batch(0, self._epoch(0), self._changes, self._encoded)]
        spread: dict[int, list[Change]] = {}
        for change in self._changes:
            slot = hash_slot(changed_key(change))
            partition = slot * self._store.partitions // SLOT_COUNT
            spread.setdefault(partition, []).append(change)
        return [Batch(p, self._epoch(p), part) for p, part in spread.items()]

    def _epoch(self, partition: int) -> int:
        epoch = self._epochs.get(partition)
        if epoch is None:
            epoch = self._epochs[partition] = self._store.acquire(partition)
        return epoch


def _data_bytes(change: Change) -> int:
    """What a change of one of the rarer kinds carries, where that may be much."""
    if type(change) is StringWritten:
        return len(change.data)
    if type(change) is Restored:
        return len(change.payload)
    return 0


def changed_key(change: Change) -> bytes:
    """The key that the changed value has now; none where whole databases change."""
    if isinstance(change, Swapped | Flushed):
        return b""
    target = change.target
    return target.stream.key if isinstance(target, Group) else target.key


class CommitDelay:
    """Told of every commit; says how long the next one waits."""

    def __init__(self) -> None:
        self._commit_s = 0.0  # This is a mean.
        self._missing: set[object] = set()  # They were answered, and are not back yet.
        self._few = 0  # This many may stay away.
        self._back = 0  # This many clients wait for the next commit.
        self._back_at_once = 0  # This many did when it could have started.
        self._rest = 0

    @property
    def enough(self) -> bool:
        """Nearly all are back."""
        return len(self._missing) <= self._few

    def committed(self, took_s: float, *, waited: bool) -> None:
        self._commit_s += _WEIGHT * (min(took_s, _STALL_S) - self._commit_s)
        in_vain = waited and not self.enough
        if in_vain and self._back - self._back_at_once < _PAYS * self._back:
            self._rest = _REST
        elif self._rest:
            self._rest -= 1
        self._missing.clear()
        self._back = 0

    def answered(self, clients: Iterable[object]) -> None:
        """They may send again now."""
        if self._commit_s > _SLOW_S and not self._rest:
            self._missing.update(clients)
            self._few = len(self._missing) // 10

    def came(self, client: object) -> None:
        """It waits for the next commit."""
        self._back += 1
        if self._missing:  # On a quick disk nobody is.
            self._missing.discard(client)

    def wait_s(self) -> float:
        """How long the commit that could start now should wait; 0: not at all."""
        if self.enough:
            return 0.0
        self._back_at_once = self._back
        return _SHARE * self._commit_s
