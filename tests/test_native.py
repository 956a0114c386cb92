"""native.c does what the Python does that runs in its place, whatever the input."""

from __future__ import annotations

import select
import signal
import socket
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from functools import cache
from struct import Struct
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from felixresp.config import Settings
from felixresp.engine.collections import members
from felixresp.engine.collections.words import _pack_words
from felixresp.engine.groups.lanes.fields import _value_of
from felixresp.engine.ids import MAX_ID, parse_id
from felixresp.engine.payload.packing import pack_id
from felixresp.engine.streams import nodes
from felixresp.engine.strings.hyperloglog import _murmur64a
from felixresp.protocol import parser
from felixresp.storage.formats import fields as forms
from felixresp.storage.formats import group_codec, key_codec, stream_codec
from tests.support.c_builds import build, repeat_checked
from tests.support.needs import needs
from tests.support.repository import ROOT
from tests.support.waiting import WAIT_S, Deadline

SOURCE = ROOT / "felixresp" / "native.c"
NUMBERS = st.integers(0, 2**64 - 1)
TIMES = st.integers(-(2**63), 2**63 - 1)
IDS = st.integers(0, MAX_ID) | st.integers(0, 2**66)
ID_WORDS = st.from_regex(rb"(\d{0,20}|12|123)(-\d{0,4}){0,2}.?", fullmatch=True)
pytestmark = needs("cc", "Python.h")


@cache
def native() -> Any:
    return build("native", SOURCE)


@pytest.mark.slow
@given(st.lists(IDS, max_size=9))
def test_ids_are_packed(ids: list[int]) -> None:
    assert native().pack_ids(ids) == b"".join(map(pack_id, ids))


@pytest.mark.slow
@given(st.integers(1, 2**64 - 2), st.permutations([-1, 0, 1, 2, 2**64 - 1, 2**64]))
def test_ids_at_both_ends_of_a_millisecond(ms: int, steps: list[int]) -> None:
    ids = [(ms << 64) + step for step in steps]
    index = native().encode_index(ids, [0] * len(ids))

    assert native().pack_ids(ids) == b"".join(map(pack_id, ids))
    assert native().decode_index(index, len(ids))[0] == ids


@given(st.lists(IDS, max_size=9), st.lists(st.integers(0, 2**32 - 1), max_size=9))
def test_an_index_is_encoded(ids: list[int], ends: list[int]) -> None:
    written = b"".join([id_.to_bytes(16, "little") for id_ in ids])
    written += Struct(f"<{len(ends)}I").pack(*ends)

    assert native().encode_index(tuple(ids), ends) == written


@given(st.lists(st.tuples(IDS, st.integers(0, 2**32 - 1)), min_size=1, max_size=9))
def test_an_index_is_decoded(entries: list[tuple[int, int]]) -> None:
    ids, ends = map(list, zip(*sorted(entries), strict=True))
    index = native().encode_index(ids, ends)

    assert native().decode_index(index, len(ids)) == (ids, ends)
    assert nodes._decode_index(index, len(ids)) == (ids, ends)
    for id_in_index in (native().id_in_index, nodes._id_in_index):
        assert [id_in_index(index, at) for at in range(len(ids))] == ids
    for beyond in (-1, len(ids)):
        with pytest.raises(ValueError, match="a position"):
            native().id_in_index(index, beyond)


@pytest.mark.slow(everywhere=True)
@given(st.lists(ID_WORDS, max_size=5))
def test_ids_are_read_or_left_to_python(words: list[bytes]) -> None:
    found = native().parse_ids(words)

    if found is None:
        plain = [len(w) <= 20 and w.replace(b"-", b"", 1).isdigit() for w in words]
        split = [all(word.partition(b"-")[::2]) for word in words]
        assert not (all(plain) and all(split))
    else:
        assert found == [parse_id(word) for word in words]


@given(st.lists(IDS, max_size=9, unique=True), st.sets(IDS, max_size=9))
def test_ids_come_into_a_dict_and_leave_it(ids: list[int], others: set[int]) -> None:
    written = dict.fromkeys(others - {*ids}, 1)
    before = written.copy()

    native().set_each(written, ids, 2)
    assert written == {**before, **dict.fromkeys(ids, 2)}

    native().delete_each(written, ids)
    assert written == before


FIELDS = st.lists(st.binary(max_size=20) | st.binary(min_size=900), max_size=9)


@given(st.binary(max_size=41), FIELDS)
def test_an_entry_is_encoded(id_text: bytes, fields: list[bytes]) -> None:
    written = nodes._encode_entry(id_text, fields)

    assert native().encode_entry(id_text, fields) == written


NAMES = st.sampled_from([b"", b"a", b"b", b"ab", b"1-1", b"$1\r\na\r\n", b"a" * 10])


@given(st.lists(st.tuples(NAMES, NAMES), min_size=1, max_size=5), NAMES)
def test_a_field_is_found(pairs: list[tuple[bytes, bytes]], name: bytes) -> None:
    entry = nodes._encode_entry(b"1-1", [word for pair in pairs for word in pair])
    value = dict(reversed(pairs)).get(name, b"")

    assert native().value_of(entry, name) == _value_of(entry, name) == value
    for end in range(len(entry)):
        assert native().value_of(entry[:end], name) in (value, b"")


@given(st.binary())
def test_a_member_is_spread(member: bytes) -> None:
    assert native().spread(member) == members._spread(member)


@given(st.binary())
def test_an_element_is_hashed(element: bytes) -> None:
    assert native().murmur64a(element) == _murmur64a(element)


@given(NUMBERS, st.integers(0, 255), st.lists(st.sampled_from([0, 1, 254, 255, 70000])))
def test_an_edit_is_packed(target: int, op: int, sizes: list[int]) -> None:
    words = [bytes([at % 256]) * size for at, size in enumerate(sizes)]
    edit = 59, target, op, words

    assert native().pack_words(words) == _pack_words(words)
    assert native().pack_edited(*edit) == key_codec._pack_edited(*edit)


@given(st.integers(0, 255), NUMBERS, IDS, NUMBERS, st.booleans(), st.binary())
def test_an_added_entry_is_packed(
    kind: int, stream: int, id_: int, size: int, opens: bool, entry: bytes
) -> None:
    written = stream_codec._pack_appended(kind, stream, id_, size, opens, entry)

    assert native().pack_appended(kind, stream, id_, size, opens, entry) == written


@given(st.integers(0, 255), NUMBERS, st.lists(IDS, max_size=9))
def test_what_happened_to_entries_is_packed(
    kind: int, target: int, ids: list[int]
) -> None:
    written = forms._pack_listed(kind, target, ids)

    assert native().pack_listed(kind, target, tuple(ids)) == written


@given(
    st.tuples(st.integers(0, 255), NUMBERS, NUMBERS, IDS, NUMBERS, NUMBERS),
    st.tuples(TIMES, TIMES, NUMBERS, st.lists(IDS, max_size=9), st.binary()),
)
def test_a_hand_out_is_packed(of: tuple[Any, ...], claim: tuple[Any, ...]) -> None:
    written = group_codec._pack_delivered(*of, *claim)

    assert native().pack_delivered(*of, *claim) == written


def _request(words: Sequence[bytes]) -> bytes:
    lines = [b"$%d\r\n%b\r\n" % (len(word), word) for word in words]
    return b"*%d\r\n" % len(words) + b"".join(lines)


WORDS = st.sampled_from([b"XADD", b"xadd", b"GET", b"", b"*", b"\r\n"]) | st.binary()
REQUESTS = st.lists(WORDS, min_size=1, max_size=70).map(_request)
# A byte that is lost or another one makes what follows unusual.
PIECES = REQUESTS | st.sampled_from([b"*", b"$", b"-1", b"07", b"\r", b"PING\r\n"])


@given(
    st.lists(PIECES, max_size=4).map(b"".join), st.integers(0, 40), st.integers(0, 9)
)
def test_requests_are_taken(data: bytes, lost_at: int, lost: int) -> None:
    data = data[:lost_at] + data[lost_at + lost % 3 :]

    def read() -> tuple[Any, ...]:
        reader = parser.Parser(Settings())
        requests = reader.feed(data) + reader.feed(b"PING\r\n")
        return requests, reader.error and reader.error.text, reader.missing_bytes

    with patch.object(parser, "take_whole", native().take_whole):
        found = read()

    assert found == read()


NAMES = st.sampled_from([b"jobs", b"job", b"jobz", b"", b"n" * 64, b"n" * 65])
NAMING = st.sampled_from([b"XADD", b"XACK", b"XREADGROUP", b"GET"])


@given(st.lists(st.tuples(NAMING, st.lists(NAMES, max_size=13))))
def test_a_name_is_not_taken_for_the_one_before(commands) -> None:
    sent = [[command, *names] for command, names in commands]
    requests = []

    assert native().take_whole(b"".join(map(_request, sent)), requests) == 0

    assert requests == sent


@given(st.lists(st.booleans(), max_size=9), st.sampled_from([0, 0.0004, 1e12, None]))
def test_events_are_waited_for(ready: list[bool], timeout_s: float | None) -> None:
    with ExitStack() as stack:
        epoll = stack.enter_context(select.epoll())
        for has_room in ready:
            ends = socket.socketpair()
            for end in ends:
                stack.enter_context(end)
            # One that can be written to is ready, one that could be read is not.
            epoll.register(ends[0], select.EPOLLOUT if has_room else select.EPOLLIN)
        if not any(ready) and timeout_s != 0:
            timeout_s = 0.0004

        found = native().wait(epoll, timeout_s, 128)

        assert found == epoll.poll(0, 128)
        assert len(found) == sum(ready)
        assert len(native().wait(epoll, 0, 2)) == min(sum(ready), 2)


def test_a_signal_ends_the_wait() -> None:
    wait = native().wait
    rung = []
    with select.epoll() as epoll, ExitStack() as stack:
        before = signal.signal(signal.SIGALRM, lambda *_: rung.append(True))
        stack.callback(signal.signal, signal.SIGALRM, before)
        # It keeps ringing, since the first time may come before the wait.
        signal.setitimer(signal.ITIMER_REAL, 0.01, 0.01)
        stack.callback(signal.setitimer, signal.ITIMER_REAL, 0)
        deadline = Deadline()

        assert wait(epoll, WAIT_S, 1) == []

        deadline.check()
        assert rung


def test_an_epoll_that_is_closed_is_an_exception() -> None:
    epoll = select.epoll()
    epoll.close()

    with pytest.raises(ValueError, match="closed"):
        native().wait(epoll, 0, 1)
    with pytest.raises(TypeError):
        native().wait(epoll, 0)


def test_sockets_are_read_and_written() -> None:
    out, into = socket.socketpair()
    out.setblocking(False)

    assert native().transmit(into.fileno(), memoryview(b"some bytes")) == 10
    assert native().receive(out.fileno(), 4) == b"some"
    assert native().receive(out.fileno(), 1 << 20) == b" bytes"
    with pytest.raises(BlockingIOError):
        native().receive(out.fileno(), 1)
    into.close()
    assert native().receive(out.fileno(), 1) == b""
    with pytest.raises(BrokenPipeError):
        native().transmit(out.fileno(), b"x")
    out.close()
    with pytest.raises(OSError, match="Bad file descriptor"):
        native().transmit(out.fileno(), b"x")


def test_anything_can_be_prefetched_and_stays_as_it_is() -> None:
    held = object()
    holders = [held], {1: held}, (held,), b"", None, int, Settings, Settings()
    before = sys.getrefcount(held)

    for holder in holders:
        native().prefetch(holder, 100)

    assert sys.getrefcount(held) == before
    assert holders[:3] == ([held], {1: held}, (held,))


@pytest.mark.parametrize(
    "call",
    [
        lambda n: n.pack_ids([-1]),
        lambda n: n.pack_ids([MAX_ID + 1]),
        lambda n: n.pack_ids([b"1-1"]),
        lambda n: n.pack_ids(1),
        lambda n: n.encode_index([1], [2**32]),
        lambda n: n.encode_index([1], 2),
        lambda n: n.decode_index(bytes(20), 2),
        lambda n: n.decode_index(bytes(39), 2),
        lambda n: n.decode_index(bytes(20), -1),
        lambda n: n.decode_index("text", 0),
        lambda n: n.parse_ids((b"1-1",)),
        lambda n: n.pack_listed(1, 2, 3),
        lambda n: n.pack_listed(1, -2, [3]),
        lambda n: n.pack_listed(1, 2, [-3]),
        lambda n: n.pack_delivered(1, 2, 3, 4, 5, 6, 7, 8, 9, [-1], b""),
        lambda n: n.pack_delivered(1, 2, 3, -4, 5, 6, 7, 8, 9, [10], b""),
        lambda n: n.pack_delivered(1, 2, 3, 4, -5, 6, 7, 8, 9, [10], b""),
        lambda n: n.pack_delivered(1, 2, 3, 4, 5, 6, 7, 8, 9, (10,), b""),
        lambda n: n.set_each([], [1], 2),
        lambda n: n.delete_each({1: 2}, (1,)),
        lambda n: n.encode_entry("1-1", [b"field", b"value"]),
        lambda n: n.encode_entry(b"1-1", [b"field", "value"]),
        lambda n: n.encode_entry(b"1-1", (b"field", b"value")),
        lambda n: n.pack_appended(1, 2, 3, 4, True, "text"),
        lambda n: n.take_whole("text", []),
        lambda n: n.prefetch([]),
        lambda n: n.prefetch([], -1),
        lambda n: n.receive(0),
        lambda n: n.transmit(1, "text"),
    ],
)
def test_what_makes_no_sense_is_an_exception(call: Any) -> None:
    with pytest.raises((TypeError, ValueError, OverflowError)):
        call(native())


@pytest.mark.long
def test_no_byte_beyond_its_own_is_touched() -> None:
    repeat_checked(__file__)
