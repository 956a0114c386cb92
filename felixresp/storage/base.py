"""The storage interface: what the server needs of any store.

The unit of ownership is a partition; every batch names its partition and the
epoch under which the writer owns it. Changes inside a batch are absolute and
replayable. ``submit`` may finish inside the call (journal), later (the tests'
memory store, deferred), or never (``Failure``).
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from felixresp.config import Settings
from felixresp.engine.changes import Change
from felixresp.engine.groups.group import Group
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.stream import Stream


class StoreError(Exception):
    """The store cannot be opened or used; the text says what to do."""


class Corrupt(StoreError):
    """A record that is not a torn tail is damaged; names file and offset."""


class Unreadable(Corrupt):
    """A node's payload is damaged, or not there."""

    def __init__(self, message: str, node: Node) -> None:
        super().__init__(message)
        self.node = node


class NoAnswer(StoreError):
    """The store does not answer for now; nothing is lost."""


class Locked(StoreError):
    """Another process owns the directory; names its pid where known."""


class TakenOver(StoreError):
    """Another server owns the data of a shared store now."""


class Batch:
    """Durable changes of one partition, in order, ending on a command boundary. The
    first ones may be ``encoded`` already; ``changes`` are those behind them."""

    __slots__ = "changes", "encoded", "epoch", "partition"

    def __init__(
        self,
        partition: int,
        epoch: int,
        changes: Sequence[Change],
        encoded: Sequence[bytes] = (),
    ) -> None:
        self.partition = partition
        self.epoch = epoch
        self.changes = changes
        self.encoded = encoded


@dataclass(frozen=True, slots=True)
class Recovered:
    """What opening a store found, for the start line."""

    streams: int = 0
    groups: int = 0
    entries: int = 0
    changes_replayed: int = 0
    clean: bool = True  # The last stop was clean.
    torn_bytes: int = 0  # They belong to an unfinished write.


@dataclass(slots=True)
class Failure:
    """Partitions whose batches did not become durable, or may not have."""

    partitions: Sequence[int]
    unknown: bool  # False means fenced: nothing was written.


@dataclass(slots=True)
class Statistics:
    """What the store counts."""

    commits: int = 0
    checkpoints: int = 0
    checkpoint_failures: int = 0
    checkpoint_began_ms: int = -1  # One that nobody waits for runs since then.
    checkpoint_took_ms: int = -1  # The last of them took so long.
    segments_late: int = 0  # No segment was ready, so the file grew.


def new_keyspace(settings: Settings) -> Keyspace:
    """To be opened. Nobody can guess its receipts."""
    return Keyspace(settings, partial(secrets.randbits, 64))


class Store(Protocol):
    """See the module docstring. Every call is made on the server's one thread."""

    partitions: int  # The keys are spread over this many: 1 on one machine.
    statistics: Statistics
    place: str  # Where the data is, for the start line.
    on_durable: Callable[[int], None]  # Every seq up to its argument is durable.
    on_failure: Callable[[Failure], None]

    def open(self, keyspace: Keyspace) -> Recovered:
        """Lock the store and bring ``keyspace`` to its last durable state.

        Raises Locked, Corrupt or StoreError.
        """
        ...

    def acquire(self, partition: int) -> int:
        """Own the partition; returns the epoch."""
        ...

    def begin(self, batches: Sequence[Batch]) -> bool:
        """Take the batches, and go on with them while the server has other work. They
        are a number of their own, which the next ``submit`` finishes, with new batches
        or none. False when they were not taken, for any reason."""
        ...

    def submit(self, batches: Sequence[Batch]) -> int:
        """Make the batches durable; returns their sequence number (1, 2, ...).

        An I/O error that leaves the journal in doubt raises OSError: the
        process must end without sending a reply.
        """
        ...

    def keep_up(self) -> None:
        """Do what no reply has to wait for; wait a little, where the store must not
        fall further behind. Where that does not help, it is not ``writable``. It is
        called after each ``submit``, when the replies that waited for it have left."""
        ...

    def read(self, stream: Stream, nodes: Iterable[Node]) -> None:
        """Fill in the payload and index of nodes that are not in memory.

        Raises Unreadable for the first that is damaged; those before it are in.
        """
        ...

    def evict_groups(self, streams: Iterable[Stream], now_ms: int) -> None:
        """Let groups that nobody uses leave memory, where they can come back."""
        ...

    def read_groups(self, groups: Iterable[Group]) -> None:
        """Bring back groups that left memory. Raises StoreError."""
        ...

    def writable(self) -> bool:
        """False when space runs out: commands that need memory answer MISCONF."""
        ...

    def exhausted(self) -> bool:
        """Not even the room taken ahead is left: every command that writes answers
        MISCONF. Asked only while it is not writable."""
        ...

    def trouble(self) -> str:
        """For the log, why it is not writable; empty when it is."""
        ...

    def tick(self, now_ms: int, *, all_submitted: bool = False) -> int | None:
        """Do background work (checkpoint slices); ms until the next call is due,
        0 for as soon as the loop is free, None when there is nothing to do.

        ``all_submitted`` says that every change of the engine was submitted: only then,
        or in ``submit``, may a checkpoint start. A batch must hold all of them.
        """
        ...

    @property
    def journal_bytes(self) -> int:
        """So much was written since the last checkpoint."""
        ...

    @property
    def saving(self) -> bool:
        """A checkpoint is not finished."""
        ...

    def rest(self) -> None:
        """Let go of memory that is there for work only. Not called while ``saving``."""
        ...

    def checkpoint(self, *, wait: bool) -> bool:
        """Store the state, of which every change was submitted: now, or in the ticks
        that follow. False when it was not possible; trouble() says why."""
        ...

    def close(self) -> None:
        """A clean stop: everything durable, the lock given back. It may be opened
        again; numbers of batches go on then."""
        ...
