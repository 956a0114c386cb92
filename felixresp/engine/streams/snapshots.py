"""A consistent cut: what changed in a stream since the cut before.

A snapshot is plain data that later changes do not touch; the store writes it
in a thread. Puts are whole values, deletions name what may be there. There may be
ten thousand of them at once, with little in each: so they are made of tuples, of which
an empty one costs nothing, where lists would keep the garbage collector busy.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from felixresp.engine.changes import Tally
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.nodes import Node, encode_content

if TYPE_CHECKING:
    from felixresp.engine.groups.dead_letters import DeadLetter
    from felixresp.engine.groups.dirty import SnapshotReader
    from felixresp.engine.groups.group import Group
    from felixresp.engine.groups.handouts import Attempt
    from felixresp.engine.streams.producers import History, Tracked
    from felixresp.engine.streams.stream import Stream


@dataclass(slots=True)
class NodeSnapshot:
    """One node's records. A sealed one has ``index`` and ``payload``, None where the
    stored ones are good: it may have left memory since it changed. An open one has
    ``ids`` and ``entries``."""

    node: Node
    first: EntryID
    last: EntryID
    count: int
    dead: int
    listpack_bytes: int
    index: bytes | None = None
    payload: bytes | None = None
    ids: Sequence[EntryID] | None = None
    entries: Sequence[bytes] | None = None

    @classmethod
    def of(cls, node: Node) -> NodeSnapshot:
        found = cls(
            node, node.first, node.last, node.count, node.dead, node.listpack_bytes
        )
        if node.ids is not None and node.entries is not None:
            found.ids, found.entries = tuple(node.ids), tuple(node.entries)
        elif not node.stored:
            found.index, found.payload = node.index, node.payload
        return found

    def content(self) -> tuple[bytes, bytes] | None:
        """Index and payload, where they are to be stored. Those of an open node are
        made here: it is the thread that writes which asks, not the loop."""
        if self.ids is not None and self.entries is not None:
            return encode_content(self.ids, self.entries)
        if self.index is None or self.payload is None:
            return None
        return self.index, self.payload


CLAIMED, OWED, DELAYED = 0, 1, 2


class Claim(NamedTuple):
    """Who holds an entry, or held it last; ``consumer`` is 0 for nobody."""

    consumer: int
    user: bytes
    handed_ms: int
    began_ms: int
    deadline_ms: int
    nonce: int


class PendingRecord(NamedTuple):
    """One pending entry; ``state`` is CLAIMED, OWED or DELAYED."""

    claim: Claim
    state: int
    until_ms: int  # A delay ends then.
    tally: Tally
    story: Sequence[Attempt]


@dataclass(slots=True)
class GroupSnapshot:
    """A group's record, and the small records that changed."""

    group: Group
    number: int
    name: bytes
    head: EntryID
    cursor: EntryID
    entries_read: int | None
    passed: int
    next_consumer: int
    own_settings: dict[str, str]
    paused: bool
    learned_visibility_ms: int
    ahead: Sequence[EntryID]  # These are finished, though above the head.
    new_from: EntryID  # It was the first above the head; 0 where nobody knows.
    paused_ms: int  # It is paused since then; 0 where nobody knows.
    # Each consumer has number, name, seen ms and active ms.
    consumers: Sequence[tuple[int, bytes, int, int]]
    dropped_consumers: Sequence[int]
    dropped_pending: Sequence[EntryID]  # Some may be pending again.
    pending: dict[EntryID, PendingRecord] = field(default_factory=dict)
    # The dead ones are on the list, and the stories are theirs. The redriven ones are
    # off it, and kept until they are finished.
    dead: dict[EntryID, DeadLetter] = field(default_factory=dict)
    redriven: dict[EntryID, DeadLetter] = field(default_factory=dict)
    dropped_dead: list[EntryID] = field(default_factory=list)
    stories: dict[EntryID, Sequence[Attempt]] = field(default_factory=dict)
    rest: SnapshotReader | None = None  # It reads what is missing of the five above.


@dataclass(slots=True)
class ProducersSnapshot:
    """A stream's settings and counts of producers, and the IDs that changed."""

    history: History  # Its ``tracked`` is empty.
    tracked: dict[int, Tracked]
    dropped: Sequence[int]


@dataclass(slots=True)
class StreamSnapshot:
    """A stream's record, its changed nodes and groups, and what went."""

    stream: Stream
    number: int
    db: int
    key: bytes
    expire_ms: int | None
    last_id: EntryID
    entries_added: int
    max_deleted_id: EntryID
    nodes: Sequence[NodeSnapshot]
    dropped_nodes: Sequence[Node]
    groups: Sequence[GroupSnapshot]
    dropped_groups: Sequence[int]
    producers: ProducersSnapshot | None  # None means no change.
