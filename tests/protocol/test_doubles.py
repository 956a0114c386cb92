"""Doubles as text. The expected texts are what Redis 8.8 answers."""

from math import inf, isnan

import pytest

from felixresp.protocol.doubles import format_double, parse_double


@pytest.mark.parametrize(
    ("number", "text"),
    [
        (0.0, b"0"),
        (-0.0, b"-0"),
        (-inf, b"-inf"),
        (0.1, b"0.1"),
        (-2.5, b"-2.5"),
        (1e17, b"100000000000000000"),
        (2.0**62, b"4611686018427387904"),
        (4611686018427388928.0, b"4611686018427389000"),
        (9e18, b"9e+18"),
        (1e23, b"99999999999999990000000"),
        (1.2345678901234568e24, b"1.2345678901234568e+24"),
        (1e-6, b"0.000001"),
        (1e-7, b"1e-7"),
        (1.234e-4, b"1.234e-4"),
        (0.0012345678, b"0.0012345678"),
        (1234.56789012, b"1234.56789012"),
        (12345.67890123, b"1.234567890123e+4"),
        (5e-324, b"5e-324"),
    ],
)
def test_a_double_is_written_as_by_redis_and_read_back(number, text):
    assert format_double(number) == text
    assert parse_double(text) == number


@pytest.mark.parametrize(
    "text", [b"", b" 1", b"1 ", b"1_0", b"nan", b"1e", b"0x", b"1e400", b"1e-400"]
)
def test_other_text_is_no_double(text):
    assert isnan(parse_double(text))
