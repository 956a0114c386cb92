"""A stream against a plain list of nodes, with nodes leaving memory at any time."""

from __future__ import annotations

from collections.abc import Callable

import hypothesis.strategies as st
import pytest
from hypothesis import settings
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from felixresp.config import Settings
from felixresp.engine.errors import IDsExhausted, IDTooSmall, NotResident
from felixresp.engine.groups.references import trim
from felixresp.engine.ids import MAX_ID, SEQ_MAX, format_id
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.nodes import Node, Slice, encode_entry
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.trimming import Trim
from tests.engine.entry_ids import make_id
from tests.support.seeds import rounds

pytestmark = pytest.mark.slow(everywhere=True)

ENTRIES_MAX = 4  # of a node
IDS = st.integers(0, 60)
COUNTS = st.one_of(st.integers(1, 20), st.just(2**64))
BACK = st.integers(-1, 6)  # how far an ID is below the last one


def new_stream(**values: int) -> Stream:
    return Keyspace(Settings(**values)).create_stream(0, b"s")


class StreamMachine(RuleBasedStateMachine):
    """The model: a list of nodes, each a dict of live entries and a count of all."""

    @initialize()
    def start(self) -> None:
        self.stream = new_stream(stream_node_max_entries=ENTRIES_MAX)
        self.ledger = self.stream.ledger
        self.payloads: dict[Node, tuple[bytes, bytes]] = {}
        self.nodes: list[tuple[dict[int, bytes], list[int]]] = []
        self.last = self.added = self.deleted = 0

    @rule(step=st.integers(1, 3), size=st.integers(0, 5))
    def append(self, step: int, size: int) -> None:
        id_ = self.last = self.last + step
        fields = [b"f", b"v" * size]
        if not self.nodes or len(self.nodes[-1][1]) == ENTRIES_MAX:
            self.nodes.append(({}, []))
        self.nodes[-1][0][id_] = encode_entry(format_id(id_), fields)
        self.nodes[-1][1].append(id_)
        self.added += 1

        self.stream.append(id_, fields)

    @rule(number=st.integers(3, 9))
    def append_many(self, number: int) -> None:
        for _ in range(number):
            self.append(1, 1)

    @rule()
    def delete_the_tail(self) -> None:
        if self.nodes:
            self.delete(list(self.nodes[-1][0]))

    @rule(ids=st.lists(IDS, min_size=1, max_size=6))
    def delete(self, ids: list[int]) -> None:
        there = set(ids) & self.entries.keys()

        assert self._run(lambda: self.stream.delete(ids)) == len(there)

        self._forget(there)
        self.nodes = [
            node for node in self.nodes if node[0] or there.isdisjoint(node[1])
        ]
        self.deleted = max(self.deleted, *there, 0)

    @rule(back=st.lists(BACK, min_size=1, max_size=3))
    def delete_late_ones(self, back: list[int]) -> None:
        self.delete([self.last - n for n in back])

    @rule(length=st.integers(0, 30), whole=st.booleans(), limit=st.integers(0, 12))
    def trim_to_length(self, length: int, whole: bool, limit: int) -> None:
        surplus = len(self.entries) - length
        going = self._take_nodes(
            lambda gone, size, _: gone < surplus and gone + size <= surplus,
            limit if whole else 0,
        )
        if not whole:
            going += sorted(self.entries)[: max(surplus - len(going), 0)]

        gone = self._run(
            lambda: trim(self.stream, Trim(length, 0, whole=whole, limit=limit))
        )

        assert gone == len(going)
        self._forget(going)

    @rule(id_=IDS, whole=st.booleans(), limit=st.integers(0, 12))
    def trim_to_id(self, id_: int, whole: bool, limit: int) -> None:
        going = self._take_nodes(
            lambda _gone, _size, last: last < id_, limit if whole else 0
        )
        if not whole:
            going += [i for i in self.entries if i < id_]

        gone = self._run(
            lambda: trim(self.stream, Trim(None, id_, whole=whole, limit=limit))
        )

        assert gone == len(going)
        self._forget(going)

    @rule(back=BACK, whole=st.booleans(), limit=st.integers(0, 12))
    def trim_to_a_late_id(self, back: int, whole: bool, limit: int) -> None:
        self.trim_to_id(max(self.last - back, 0), whole, limit)

    @rule(last=st.integers(0, 3), added=IDS, deleted=IDS)
    def set_id(self, last: int, added: int, deleted: int) -> None:
        self.last, self.added, self.deleted = self.last + last, added, deleted

        self.stream.set_id(self.last, added, deleted)

    @rule(back=BACK)
    def go_back_to_an_id(self, back: int) -> None:
        """IDs of deleted entries may come again."""
        self.last = max(self.last - back, *self.entries, 0)
        self.nodes = [
            (live, [min(id_, self.last) for id_ in all_ids])
            for live, all_ids in self.nodes
            if all_ids[0] <= self.last
        ]

        self._run(lambda: self.stream.set_id(self.last, self.added, self.deleted))

    @rule()
    def evict(self) -> None:
        self.ledger.seal()
        sealed = [node for node in self.stream.nodes if node.payload is not None]
        for node in sealed:
            assert node.payload is not None
            assert node.index is not None
            self.payloads[node] = node.payload, node.index
        self.ledger.cache.stored(sealed)
        self.ledger.cache.shrink(0)
        assert self.ledger.cache.bytes == 0

    @rule()
    def reopen_the_tail(self) -> None:
        """As after a restart."""
        self._run(self.stream.open_tail)

    @rule(start=IDS, end=IDS, count=st.one_of(st.none(), IDS), reverse=st.booleans())
    def read(self, start: int, end: int, count: int | None, reverse: bool) -> None:
        ids = [i for i in sorted(self.entries, reverse=reverse) if start <= i <= end]
        ids = ids[:count]

        total, parts = self._run(
            lambda: self.stream.range(start, end, count, reverse=reverse)
        )

        assert total == len(ids)
        raw = b"".join(self._resolve(part) for part in parts)
        assert raw == b"".join(self.entries[i] for i in ids)

    @rule(after=IDS, count=COUNTS, bytes_max=st.integers(1, 400))
    def read_after(self, after: int, count: int, bytes_max: int) -> None:
        wanted: list[int] = []
        for id_ in sorted(i for i in self.entries if i > after):
            size = sum(len(self.entries[i]) for i in wanted)
            if len(wanted) == count or size >= bytes_max:
                break
            wanted.append(id_)

        ids, entries = self._run(
            lambda: self.stream.read_after(after, count, bytes_max)
        )
        same_ids, joined = self._run(
            lambda: self.stream.read_after(after, count, bytes_max, joined=True)
        )

        assert ids == same_ids == wanted
        assert entries == [self.entries[i] for i in wanted]
        assert b"".join(joined) == b"".join(entries)

    @rule(id_=IDS)
    def look_up(self, id_: int) -> None:
        entries, stream = self.entries, self.stream

        assert self._run(lambda: stream.entry(id_)) == entries.get(id_)
        assert self._run(lambda: stream.contains(id_)) == (id_ in entries)
        below = sum(i <= id_ for i in entries)
        assert self._run(lambda: stream.count_until(id_)) == below
        assert self._run(stream.first_id) == min(entries, default=0)
        assert self._run(stream.top_id) == max(entries, default=0)

    @invariant()
    def counts_are_right(self) -> None:
        stream = self.stream
        assert (stream.length, stream.last_id) == (len(self.entries), self.last)
        assert stream.entries_added == self.added
        assert stream.max_deleted_id == self.deleted
        assert [n.live for n in stream.nodes] == [len(live) for live, _ in self.nodes]
        kept = sum(node.kept_bytes for node in stream.nodes)
        assert self.ledger.cache.bytes == kept

    @property
    def entries(self) -> dict[int, bytes]:
        return {id_: entry for live, _ in self.nodes for id_, entry in live.items()}

    def _take_nodes(
        self, fits: Callable[[int, int, int], bool], limit: int
    ) -> list[int]:
        """Nodes that go as a whole. One that a trim merely emptied stays."""
        going: list[int] = []
        while self.nodes:
            live, all_ids = self.nodes[0]
            fit = fits(len(going), len(live), all_ids[-1])
            if not fit or 0 < limit < len(going) + len(live):
                break
            going += live
            del self.nodes[0]
        return going

    def _forget(self, ids: set[int] | list[int]) -> None:
        for live, _ in self.nodes:
            for id_ in ids:
                live.pop(id_, None)

    def _resolve(self, part: bytes | Slice) -> bytes:
        if isinstance(part, bytes):
            return part
        self._load(part.node)
        raw = part.bytes()
        part.release()
        return raw

    def _load(self, node: Node) -> None:
        if not node.resident:
            self.ledger.cache.load(node, *self.payloads[node])

    def _run[T](self, verb: Callable[[], T]) -> T:
        while True:
            before = self._looks()
            try:
                return verb()
            except NotResident as missing:
                assert self._looks() == before
                for node in missing.nodes:
                    assert not node.resident
                    self._load(node)

    def _looks(self) -> object:
        stream = self.stream
        nodes = [
            (n.first, n.last, n.count, n.live, n.dead, n.pins) for n in stream.nodes
        ]
        return (
            nodes,
            stream.length,
            stream.max_deleted_id,
            len(self.ledger.changes),
        )


StreamMachine.TestCase.settings = settings(
    max_examples=rounds(30), stateful_step_count=40
)
TestStreamMachine = StreamMachine.TestCase


def test_a_tail_that_left_memory_is_opened_once_it_is_back() -> None:
    stream = new_stream(stream_node_max_entries=2)
    for number in range(1, 4):
        stream.append(number, [b"f", b"v"])
    stream.seal()
    stream.delete([3])
    tail = stream.nodes[-1]
    payload, index = tail.payload, tail.index
    assert payload is not None
    assert index is not None
    stream.ledger.cache.stored([tail])
    stream.ledger.cache.shrink(0)

    with pytest.raises(NotResident):
        stream.open_tail()
    stream.ledger.cache.load(tail, payload, index)
    stream.open_tail()
    stream.open_tail()

    assert tail.entries is not None
    assert stream.ledger.cache.bytes == 0
    assert stream.count_until(2) == 2


def test_a_range_of_a_few_looks_at_no_more_nodes_than_it_needs() -> None:
    stream = new_stream(stream_node_max_entries=2)
    for number in range(1, 10):
        stream.append(number, [b"f", b"v"])

    assert stream.range(0, MAX_ID, 2, reverse=False)[0] == 2
    assert stream.range(0, MAX_ID, 0, reverse=False) == (0, [])


def test_entries_are_counted_up_to_the_end_of_a_node() -> None:
    stream = new_stream(stream_node_max_entries=2)
    for number in (1, 2, 5, 6, 7):
        stream.append(number, [b"f", b"v"])

    counts = [stream.count_until(id_) for id_ in range(9)]

    assert counts == [0, 1, 2, 2, 2, 3, 4, 5, 5]


def test_the_top_is_the_last_entry_that_is_left() -> None:
    stream = new_stream()
    for number in range(1, 6):
        stream.append(number, [b"f", b"v"])

    assert stream.top_id() == 5
    stream.delete([4, 5])
    assert (stream.first_id(), stream.top_id()) == (1, 3)
    stream.delete([1, 2, 3])
    assert (stream.first_id(), stream.top_id()) == (0, 0)


def test_the_next_id_follows_the_clock_and_never_goes_back() -> None:
    stream = new_stream()

    assert stream.next_id(5) == make_id(5, 0)
    stream.append(make_id(5, 0), [b"f", b"v"])
    assert stream.next_id(5) == stream.next_id(4) == make_id(5, 1)
    assert stream.next_id(6) == make_id(6, 0)


def test_an_id_with_a_sequence_to_choose_takes_the_next_one() -> None:
    stream = new_stream()
    stream.append(make_id(5, 7), [b"f", b"v"])

    assert stream.next_id_at(5) == make_id(5, 8)
    assert stream.next_id_at(6) == make_id(6, 0)
    with pytest.raises(IDTooSmall):
        stream.next_id_at(4)
    stream.append(make_id(5, SEQ_MAX), [b"f", b"v"])
    with pytest.raises(IDTooSmall):
        stream.next_id_at(5)
    assert stream.next_id(5) == make_id(6, 0)


def test_an_id_at_or_below_the_last_is_refused_and_nothing_changes() -> None:
    stream = new_stream()
    stream.append(5, [b"f", b"v"])
    stream.delete([5])
    stream.ledger.take()

    for id_ in (4, 5):
        with pytest.raises(IDTooSmall):
            stream.append(id_, [b"f", b"v"])
    assert stream.ledger.take() == []
    assert stream.length == 0


def test_after_the_last_possible_id_there_is_no_other() -> None:
    stream = new_stream()
    stream.append(MAX_ID, [b"f", b"v"])

    with pytest.raises(IDsExhausted):
        stream.next_id(10)


def test_a_long_range_is_read_while_the_socket_drains() -> None:
    stream = new_stream()
    for number in range(1, 600):
        stream.append(number, [b"f", b"x" * 1000])

    total, parts = stream.range(0, MAX_ID, None, reverse=False)
    slices = [part for part in parts if isinstance(part, Slice)]

    assert total == 599
    assert slices
    assert {part.node.pins for part in slices} == {1}
    raw = b"".join(p.bytes() if isinstance(p, Slice) else p for p in parts)
    assert raw.count(b"*2\r\n") == 2 * 599


def test_a_slice_keeps_its_entries_though_they_are_deleted_and_their_node_drops() -> (
    None
):
    stream = new_stream(stream_node_max_entries=2)
    for number in range(1, 600):
        stream.append(number, [b"f", b"x" * 1000])
    _, parts = stream.range(0, MAX_ID, None, reverse=False)
    last = parts[-2]
    assert isinstance(last, Slice)
    before = last.bytes()

    trim(stream, Trim(0, 0, whole=False, limit=0))
    stream.ledger.cache.shrink(0)

    assert last.bytes() == before
    last.release()
    assert stream.ledger.cache.bytes == 0


@pytest.mark.parametrize(
    ("entries_max", "bytes_max", "nodes"), [(3, 0, 34), (0, 0, 1), (0, 25, 100)]
)
def test_a_node_closes_at_either_limit_and_never_when_both_are_off(
    entries_max: int, bytes_max: int, nodes: int
) -> None:
    stream = new_stream(
        stream_node_max_entries=entries_max, stream_node_max_bytes=bytes_max
    )

    for number in range(1, 101):
        stream.append(number, [b"f", b"value"])

    assert len(stream.nodes) == nodes
