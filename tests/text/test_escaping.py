"""Users' text cannot drive a terminal, and takes as many columns as it is said to."""

from __future__ import annotations

import json
import subprocess

import pytest
from hypothesis import given
from hypothesis import strategies as st

from felixresp.text.escaping import (
    json_lines,
    printable,
    printable_value,
    shell_quoted,
    truncate,
    value_lines,
    whole_characters,
    width,
    wrapped,
)
from tests.support.needs import require

JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3)
    ),
    max_leaves=10,
)


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        (b"mail", "mail"),
        ("Tischläufer „Große Wäsche“ 注文".encode(), "Tischläufer „Große Wäsche“ 注文"),
        (rb"App\Jobs\Mail", r"App\Jobs\Mail"),
        (b"\x1b[2J\r\n\x07\x7f", r"\x1b[2J\r\n\x07\x7f"),
        ("\x9b31m".encode(), r"\x9b31m"),
        ("a\u202egpj.exe".encode(), r"a\u202egpj.exe"),
        (
            "a\u200b\ufeff\u3164\ufe0f\U000e0041".encode(),
            r"a\u200b\ufeff\u3164\ufe0f\U000e0041",
        ),
        (b"caf\xe9 \x89PNG", r"caf\xe9 \x89PNG"),
        (b"\xed\xa0\x80", r"\xed\xa0\x80"),
    ],
)
def test_what_is_not_seen_is_written_out(stored: bytes, expected: str) -> None:
    assert printable(stored) == expected


@given(st.binary())
def test_only_what_is_seen_remains(stored: bytes) -> None:
    text = printable(stored)

    assert all(char.isprintable() or char.isspace() for char in text)
    assert not set(text) & set("\r\n\t\x0b\x0c\x1c\x1d\x1e\x85\u2028\u2029")


def test_a_value_that_is_no_text_is_hex() -> None:
    assert printable_value(b"\x89PNG") == "89 50 4e 47 (4 bytes)"
    assert printable_value(bytes(2048) + b"\xff").endswith("00 … (2,049 bytes)")
    assert printable_value(b"a\tb") == r"a\tb"


@pytest.mark.parametrize(
    ("stored", "lines"),
    [
        (
            b'{"order":1,"to":["a b"]}',
            ["{", '  "order": 1,', '  "to": [', '    "a b"', "  ]", "}"],
        ),
        (
            b'{"sum": 1.10, "sum": 1e400}',
            ["{", '  "sum": 1.10,', '  "sum": 1e400', "}"],
        ),
        (b'[{}, [], "]\\\\\\""]', ["[", "  {},", "  [],", r'  "]\\\""', "]"]),
        (b"[" * 100_000, ["[" * 100_000]),
        (b"[1", ["[1"]),
        (b"first\nsecond\x1b", ["first", r"second\x1b"]),
        (b"\xff\n", ["ff 0a (2 bytes)"]),
    ],
)
def test_a_payload_is_laid_out_but_stays_the_same(
    stored: bytes, lines: list[str]
) -> None:
    assert value_lines(stored) == lines


@pytest.mark.slow
@given(JSON, st.sampled_from([None, 1]))
def test_json_on_lines_says_the_same(value: object, indent: int | None) -> None:
    text = json.dumps(value, indent=indent)

    assert (json_lines(text) or text) == json.dumps(value, indent=2)


def test_json_of_few_bytes_does_not_become_very_long() -> None:
    flat, deep = f"[{'1,' * 10_000}1]", f"{'[' * 900}{'1,' * 10_000}1{']' * 900}"

    assert len(json_lines(flat) or "") == len(flat) + 3 * 10_001 + 1
    assert json_lines(deep) is None


def test_a_character_that_was_cut_is_left_out() -> None:
    text = "注文".encode()

    assert [whole_characters(text[:size]) for size in (6, 5, 4, 3, 2)] == [
        text,
        *[text[:3]] * 3,
        b"",
    ]
    assert whole_characters(b"\x89PNG") == b"\x89PNG"


@pytest.mark.parametrize(
    ("text", "columns", "expected"),
    [
        ("orders", 6, "orders"),
        ("orders", 5, "orde…"),
        ("注文注文", 8, "注文注文"),
        ("注文注文", 7, "注文注…"),
        ("注文注文", 6, "注文…"),
        ("e\u0301te\u0301", 3, "e\u0301te\u0301"),
        ("a" + 99 * "\u0301", 2, "a" + 3 * "\u0301" + "…"),
    ],
)
def test_text_is_cut_by_columns(text: str, columns: int, expected: str) -> None:
    found = truncate(text, columns)

    assert found == expected
    assert width(found) <= columns


@pytest.mark.slow
@given(st.text(), st.integers(1, 40))
def test_no_text_takes_more_columns(text: str, columns: int) -> None:
    assert width(truncate(text, columns)) <= columns


@pytest.mark.parametrize(
    ("columns", "expected"),
    [
        (0, ["to shop:eu:注文注文注文 now"]),
        (30, ["to shop:eu:注文注文注文 now"]),
        (21, ["to", "shop:eu:注文注文注文", "now"]),
        (11, ["to", "shop:eu:注", "文注文注文", "now"]),
    ],
)
def test_lines_are_wrapped_by_columns(columns: int, expected: list[str]) -> None:
    assert wrapped("to shop:eu:注文注文注文 now", columns) == expected


@pytest.mark.slow(everywhere=True)
@given(st.text(), st.integers(2, 40))
def test_wrapping_loses_nothing(text: str, columns: int) -> None:
    lines = wrapped(text, columns)

    assert "".join(lines).replace(" ", "") == text.replace(" ", "")
    assert all(width(line) <= columns for line in lines)


@given(st.binary().filter(lambda data: b"\0" not in data))
@pytest.mark.slow
def test_a_shell_reads_the_same_word(data: bytes) -> None:
    require("bash")
    said = subprocess.run(
        ["bash", "-c", f"printf %s {shell_quoted(data)}"],
        capture_output=True,
        check=True,
    )

    assert said.stdout == data
