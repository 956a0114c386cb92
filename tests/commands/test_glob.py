"""Glob patterns, as Redis matches them."""

from __future__ import annotations

import re
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from felixresp.commands.glob import Glob, matcher, matches, matching, only_match


@pytest.mark.parametrize(
    ("pattern", "text", "expected"),
    [
        (b"*", b"", True),
        (b"*", b"anything", True),
        (b"", b"", True),
        (b"", b"a", False),
        (b"**", b"", False),  # so does Redis
        (b"a**", b"a", True),
        (b"h?llo", b"hello", True),
        (b"h?llo", b"hllo", False),
        (b"h*llo", b"heeeello", True),
        (b"*a*b*c", b"xxaxxbxxc", True),
        (b"*a*b*c", b"xxaxxbxx", False),
        (b"h[ae]llo", b"hallo", True),
        (b"h[ae]llo", b"hillo", False),
        (b"h[^e]llo", b"hallo", True),
        (b"h[^e]llo", b"hello", False),
        (b"h[a-b]llo", b"hbllo", True),
        (b"h[b-a]llo", b"hbllo", True),
        (b"[a-]", b"-", False),  # a range up to ]
        (b"[a-]", b"^", True),
        (b"[\\]]", b"]", True),
        (b"[a", b"a", True),
        (b"[abc", b"c", True),
        (b"[", b"[", False),
        (b"[^", b"x", True),
        (b"[]", b"]", False),
        (b"\\*", b"*", True),
        (b"\\*", b"x", False),
        (b"a\\", b"a\\", True),
        (b"s:\xff?", b"s:\xff\x00", True),
    ],
)
def test_a_pattern_matches_as_in_redis(
    pattern: bytes, text: bytes, expected: bool
) -> None:
    assert matches(pattern, text) is expected
    assert bool(matcher(pattern)(text)) is expected


def recursive(pattern: bytes, text: bytes) -> bool:
    """Stars and question marks the plain way, for texts that are not empty."""
    if not pattern:
        return not text
    if pattern[:1] == b"*":
        return recursive(pattern[1:], text) or (
            bool(text) and recursive(pattern, text[1:])
        )
    return bool(text) and (
        pattern[:1] in (b"?", text[:1]) and recursive(pattern[1:], text[1:])
    )


ALPHABET = st.sampled_from(list(b"ab"))
PATTERNS = st.lists(st.sampled_from(list(b"ab*?")), max_size=8).map(bytes)


@given(PATTERNS, st.lists(ALPHABET, min_size=1, max_size=8).map(bytes))
def test_stars_match_as_a_plain_search_does(pattern: bytes, text: bytes) -> None:
    assert matches(pattern, text) == recursive(pattern, text)


def test_a_hostile_pattern_takes_no_exponential_time() -> None:
    assert not matches(b"*a" * 200 + b"b", b"a" * 2000)


@given(
    st.lists(st.sampled_from(b"ab*?[]^-\\\n\xff."), max_size=70).map(bytes),
    st.lists(st.sampled_from(b"ab[]^-\\\n\xff."), max_size=12).map(bytes),
)
def test_a_matcher_says_what_matches_says(pattern: bytes, text: bytes) -> None:
    assert bool(matcher(pattern)(text)) is matches(pattern, text)


@given(st.text("a\\*?[]", max_size=5), st.text("a\\*?[]", max_size=5))
def test_a_pattern_with_one_match_has_no_other(pattern: str, text: str) -> None:
    only = only_match(pattern.encode())

    if only is not None:
        assert matches(pattern.encode(), only)
        assert matches(pattern.encode(), text.encode()) == (only == text.encode())


def test_an_escaped_name_has_one_match() -> None:
    assert only_match(rb"jobs\*\[1\]\\") == b"jobs*[1]\\"
    assert only_match(rb"jobs\\*") is None


def test_a_matcher_does_not_try_every_way_to_place_its_stars() -> None:
    match = matcher(b"*a" * 30 + b"b")

    assert not match(b"a" * 100_000)


def test_a_run_that_almost_matches_everywhere_is_searched_once() -> None:
    match = Glob(b"*%bb*" % (b"a" * 1000)).matches

    assert not any(match(b"a" * 100_000) for _ in range(100))


@pytest.mark.slow
def test_a_class_is_read_once_however_many_bytes_it_has() -> None:
    match = Glob(b"*[^%b]" % (b"a" * 1_000_000)).matches

    assert match(b"ab")
    assert not match(b"ba")


@pytest.mark.parametrize("run", [b"a", b"?", b"[a-c]", b"\\a"])
def test_a_match_that_backtracks_for_long_has_the_same_result(run: bytes) -> None:
    pattern = b"x*%bb*y" % (run * 50)

    assert matches(pattern, b"x%bb-y" % (b"a" * 5000))
    assert not matches(pattern, b"x%b-y" % (b"a" * 5000))


def test_a_long_pattern_is_compiled_once_for_many_keys() -> None:
    keys = [b"a" * 300 + end for end in (b"b", b"c") * 5]

    with patch("felixresp.commands.glob.re.compile", wraps=re.compile) as compile_:
        found = matching(b"*%b?b" % (b"a" * 80), keys)

    assert (found, compile_.call_count) == (keys[::2], 1)
