"""Entry IDs, in and out."""

from __future__ import annotations

from collections.abc import Callable

import hypothesis.strategies as st
import pytest
from hypothesis import given

from felixresp.engine.ids import (
    MAX_ID,
    SEQ_MAX,
    InvalidID,
    format_id,
    insert_ids,
    parse_id,
    parse_ids,
)
from tests.engine.entry_ids import make_id


@given(st.integers(0, SEQ_MAX), st.integers(0, SEQ_MAX))
def test_an_id_comes_back_as_it_was_written(ms: int, seq: int) -> None:
    assert parse_id(format_id(make_id(ms, seq))) == make_id(ms, seq)


_WORDS = st.from_regex(
    rb"[0-9]{1,19}(-[0-9]{1,3}){0,2}|[0-9]{1,3}-[0-9]{0,20}.?", fullmatch=True
)


@given(st.lists(_WORDS, max_size=3))
def test_many_ids_are_read_as_each_by_itself(words: list[bytes]) -> None:
    def read(parse: Callable[[], list[int]]) -> list[int] | None:
        try:
            return parse()
        except InvalidID:
            return None

    each = read(lambda: [parse_id(word) for word in words])

    assert read(lambda: parse_ids(words)) == each


@given(st.tuples(*[st.integers(0, 3)] * 2), st.tuples(*[st.integers(0, 3)] * 2))
def test_ids_compare_by_time_then_sequence(
    one: tuple[int, int], other: tuple[int, int]
) -> None:
    assert (make_id(*one) < make_id(*other)) == (one < other)


@given(st.sets(st.integers(0, 20)), st.lists(st.integers(0, 20), min_size=1))
def test_ids_are_put_in_order_and_stand_there_once(
    there: set[int], new: list[int]
) -> None:
    order = sorted(there)

    lowest = insert_ids(order, new)

    assert order == sorted(there | set(new))
    assert order[lowest] == min(new)


def test_a_missing_sequence_is_the_default() -> None:
    assert parse_id(b"5") == make_id(5, 0)
    assert parse_id(b"5", SEQ_MAX) == make_id(5, SEQ_MAX)
    assert parse_id(b"%d-%d" % (SEQ_MAX, SEQ_MAX)) == MAX_ID


@pytest.mark.parametrize(
    "text",
    [
        b"",
        b"-",
        b"+",
        b"1-",
        b"-1",
        b"1-2-3",
        b"1_0",
        b" 1",
        b"1 ",
        b"+1",
        b"1.0",
        b"\xd9\xa1",
        b"18446744073709551616",
        b"0-18446744073709551616",
        b"1" * 128,
        b"0" * 128,
        b"1" * 100_000,
    ],
)
def test_what_is_no_id_is_refused(text: bytes) -> None:
    with pytest.raises(InvalidID):
        parse_id(text)
