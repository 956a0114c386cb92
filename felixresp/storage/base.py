"""The storage interface: what the server needs from any store.

Changes in a batch are absolute and replayable. ``submit`` may complete within the call
(the journal), later (PostgreSQL), or never (``Failure``).
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from functools import partial
from typing import NamedTuple, Protocol

from felixresp.config import Settings
from felixresp.engine.changes import Change
from felixresp.engine.evictable import Evictable
from felixresp.engine.groups.group import Group
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.stream import Stream
from felixresp.engine.value import Value


class StoreError(Exception):
    """The store cannot be opened or used; the message gives the next step."""


class Sharded(StoreError):
    """The store has several shards, and was opened as if it had one."""

    def __init__(self, place: str) -> None:
        super().__init__(
            f"{place} has several shards; start with --shards and --redirect-port"
        )


class Unfinished(StoreError):
    """A restore or move has not filled all of the store."""

    def __init__(self, place: str, emptying: str) -> None:
        super().__init__(
            f"a restore or move into {place} has not finished; if it no longer runs,"
            f" run it again; to start without its data, {emptying}"
        )


class RestoreMarker(Protocol):
    """Keeps servers off a store from the start of a restore or move until it succeeds.

    The marker holds the number of each shard's last commit, if there was one. Tools
    make no commits, so if a shard's number differs, a server has written its data and a
    rerun must not clear it. All methods raise StoreError.
    """

    removal: str  # How an operator removes the marker, for messages.

    def read(self) -> dict[int, int] | None: ...

    def write(self, commits: Mapping[int, int]) -> None: ...

    def remove(self) -> None: ...

    def close(self) -> None: ...


# Called when a restore or move opens its target, before anything is written, with the
# target's keyspace and the number of its last commit. May raise StoreError.
TargetCheck = Callable[[Keyspace, int], None]


class Misplaced(StoreError):
    """A shard's data is missing, or is not what the map expects in that place."""


class Corrupt(StoreError):
    """Stored data is damaged, other than by a torn write; names file and offset."""


class Unreadable(Corrupt):
    """A node's payload is damaged or missing."""

    def __init__(self, message: str, node: Evictable) -> None:
        super().__init__(message)
        self.node = node


class LaterRelease(StoreError):
    """Data with a right checksum that this release cannot read. It is not damage, so
    nothing may drop or repair it."""

    def __init__(self, place: str, unknown: str) -> None:
        super().__init__(
            f"{place} may be from a later release: {unknown}; use the release that"
            " wrote it"
        )
        self.unknown = unknown


class NoAnswer(StoreError):
    """The store is temporarily unreachable; nothing is lost."""


class Locked(StoreError):
    """Another process has locked the directory; names its pid if known."""


class TakenOver(StoreError):
    """Another server has become the primary of a shared store."""


class Batch:
    """Durable changes, in order, ending on a command boundary.

    ``encoded`` holds leading changes that are already encoded; ``changes`` follow them.
    A batch that ``is_large`` is encoded in pieces.
    """

    __slots__ = "changes", "encoded", "is_large"

    def __init__(
        self,
        changes: Sequence[Change],
        encoded: Sequence[bytes] = (),
        is_large: bool = False,
    ) -> None:
        self.is_large = is_large
        self.changes = changes
        self.encoded = encoded


@dataclass(frozen=True, slots=True)
class Recovered:
    """The result of recovery, for the startup log line."""

    streams: int = 0
    groups: int = 0
    entries: int = 0
    changes_replayed: int = 0
    clean: bool = True  # The last shutdown was clean.
    torn_bytes: int = 0  # Size of the torn write at the journal's end.


class Failure(Enum):
    """What became of the batches that are not durable yet, in the log's words."""

    NOT_WRITTEN = "were not written"
    IN_DOUBT = "may not have been written"


class Rewrites:
    """The state of the rewrites, which compact the database file to free disk space.
    BGREWRITEAOF schedules one."""

    def __init__(self) -> None:
        self.scheduled = False
        self.began_ms = -1  # When the running rewrite began; -1 if none runs.
        self.took_ms = -1  # Duration of the last rewrite.
        self.count = 0
        self.failures = 0  # Consecutive failures.

    def begin(self, now_ms: int) -> None:
        self.scheduled, self.began_ms = False, now_ms
        self.count += 1

    def end(self, now_ms: int, *, failed: bool) -> None:
        self.took_ms, self.began_ms = now_ms - self.began_ms, -1
        self.failures = self.failures + 1 if failed else 0


class Statistics:
    """The store's counters."""

    def __init__(self) -> None:
        self.checkpoints = 0
        self.checkpoint_failures = 0  # Consecutive failures.
        # Why the last checkpoint failed; empty if it only lacked space or memory.
        self.checkpoint_error = ""
        self.checkpoint_began_ms = -1  # Start of the running background checkpoint.
        self.checkpoint_took_ms = -1  # Duration of the last background checkpoint.
        self.rewrites = Rewrites()


class SharedSettings(NamedTuple):
    """A setting's or user's ``value`` set at run time, and the one that the server
    started with."""

    started: bytes
    value: bytes


def new_keyspace(settings: Settings) -> Keyspace:
    """Return an empty keyspace for ``Store.open``, with unpredictable receipts."""
    return Keyspace(settings, partial(secrets.randbits, 64))


class Store(Protocol):
    """A durable store. Every call is made on the server's event loop thread."""

    statistics: Statistics
    place: str  # Location of the data, for the startup log line.
    on_durable: Callable[[int], None]  # Called with the highest durable seq.
    on_failure: Callable[[Failure], None]

    def open(self, keyspace: Keyspace) -> Recovered:
        """Lock the store and bring ``keyspace`` to its last durable state.

        Raises Locked, Corrupt, LaterRelease or StoreError.
        """
        ...

    def load_settings(self) -> Mapping[bytes, SharedSettings]:
        """Return the settings and users that were changed at run time. This may come
        before ``open``, and locks the store too. Raises StoreError."""
        ...

    def save_settings(self, changed: Mapping[bytes, SharedSettings | None]) -> None:
        """Store changed settings and users atomically and durably; None removes one.

        ``load_settings`` must come first. Raises StoreError, and then stores nothing.
        """
        ...

    @property
    def stored_settings(self) -> Mapping[bytes, SharedSettings]:
        """The loaded rows, with the changes that were saved since. They come from
        memory, not from the disk or the database."""
        ...

    def begin(self, batch: Batch) -> bool:
        """Start writing the batch while the server does other work.

        It gets its own sequence number, and the next ``submit``, with or without a new
        batch, completes it. Returns False if it was not accepted, for any reason.
        """
        ...

    def submit(self, batch: Batch | None) -> int:
        """Make the batch durable and return the newest sequence number (1, 2, ...).

        An I/O error that leaves the journal in doubt raises OSError: the process must
        then exit without sending a reply.
        """
        ...

    def after_commit(self) -> None:
        """Run deferred work; throttle briefly if checkpoints are falling behind.

        If throttling does not help, the store stops being ``writable``. Called after
        each ``submit``, once the replies that waited for it are sent.
        """
        ...

    def read(self, stream: Value, nodes: Iterable[Evictable]) -> None:
        """Load the payload and index of evicted nodes.

        Raises Unreadable for the first damaged node; those before it are loaded.
        """
        ...

    def evict_groups(self, streams: Iterable[Stream], now_ms: int) -> None:
        """Evict idle groups from memory, if they can be reloaded."""
        ...

    def read_groups(self, groups: Iterable[Group]) -> None:
        """Reload evicted groups. Raises StoreError."""
        ...

    def writable(self) -> bool:
        """Return False when space is low: commands that add data get MISCONF."""
        ...

    def exhausted(self) -> bool:
        """Tell whether even the preallocated space is gone: every write gets MISCONF.

        Called only while the store is not writable.
        """
        ...

    def takes_deletions(self) -> bool:
        """Tell whether an exhausted store has space for DEL, XTRIM and the like."""
        ...

    def has_reserve(self) -> bool:
        """Tell whether a store that refuses new data still has its whole reserve: the
        space that a checkpoint of deletions needs."""
        ...

    def room_for_jobs(self) -> int:
        """While space is low, return how many bytes running jobs may still write to the
        journal as they finish."""
        ...

    def write_error(self) -> str:
        """Return why the store is not writable, for the log; empty if it is."""
        ...

    def tick(self, now_ms: int, *, all_submitted: bool = False) -> int | None:
        """Do a step of background work, such as a slice of a checkpoint.

        Returns the ms until the next call is due: 0 for as soon as the loop is free,
        None if there is nothing to do.

        ``all_submitted`` means that every change of the engine was submitted. Only
        then, or in ``submit``, may a checkpoint start, so a batch must hold all
        outstanding changes.
        """
        ...

    @property
    def journal_bytes(self) -> int:
        """Bytes written to the journal since the last checkpoint."""
        ...

    @property
    def disk_bytes(self) -> int:
        """The size of all that is stored, with its free space."""
        ...

    @property
    def saving(self) -> bool:
        """Whether a checkpoint is running or requested."""
        ...

    def discard(self) -> None:
        """Drop the keyspace without saving it; ``open`` is called next."""
        ...

    def release_memory(self) -> None:
        """Release working memory while idle. Not called while ``saving``."""
        ...

    def checkpoint(self, *, wait: bool) -> bool:
        """Take a checkpoint, now or over the following ticks.

        Every change must have been submitted. Returns False if it was not possible;
        write_error() says why.
        """
        ...

    def close(self) -> None:
        """Shut down cleanly: make everything durable and release the lock.

        The store can be opened again, and sequence numbers then continue.
        """
        ...
