"""Doubles as text, digit for digit as Redis writes and reads them."""

from __future__ import annotations

import re
from fractions import Fraction
from math import frexp, inf, isinf, isnan, nan
from typing import Final

_INTEGRAL_MAX: Final = 2.0**62  # Up to here a whole number is written in full.
_DIGITS_MAX: Final = 300  # An integer with fewer digits cannot overflow a double.
_DECIMAL: Final = re.compile(
    rb"[+-]?(\d+(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?", re.IGNORECASE
)
_HEXADECIMAL: Final = re.compile(
    rb"[+-]?0x([\da-f]+(?:\.[\da-f]*)?|\.[\da-f]+)(?:p[+-]?\d+)?", re.IGNORECASE
)
_INFINITIES: Final = {
    sign + name: -inf if sign == b"-" else inf
    for sign in (b"", b"+", b"-")
    for name in (b"inf", b"infinity")
}
_HALF: Final = 1 << 63
_SCALE: Final = 10**20  # Makes every decimal place that Grisu2 reaches a whole number.
_TENS: Final = [10**power for power in range(42)]
_POWERS: Final[dict[int, tuple[int, int, int]]] = {}  # By binary exponent.


def parse_double(text: bytes, *, saturate: bool = False) -> float:
    """Parse as C's strtod does; NaN if invalid. A number beyond a double's range is
    invalid too, or with ``saturate`` becomes infinity or zero."""
    # Fast path: most scores are timestamps.
    if len(text) < _DIGITS_MAX and text.isdigit():
        return float(text)

    infinity = _INFINITIES.get(text.lower())
    if infinity is not None:
        return infinity

    found = _DECIMAL.fullmatch(text)
    if found is not None:
        number = float(text)
    else:
        found = _HEXADECIMAL.fullmatch(text)
        if found is None:
            return nan
        try:
            number = float.fromhex(text.decode())
        except OverflowError:
            number = -inf if text.startswith(b"-") else inf

    out_of_range = isinf(number) or (number == 0 and found[1].strip(b"0."))
    return nan if out_of_range and not saturate else number


def format_double(number: float) -> bytes:
    if number != 0 and abs(number) <= _INTEGRAL_MAX:
        whole = int(number)
        if float(whole) == number:
            return b"%d" % whole
    elif number == 0 or isinf(number) or isnan(number):
        return b"%g" % number
    text = _lay_out(*_grisu2(abs(number)))
    return b"-" + text if number < 0 else text


def _lay_out(digits: bytes, power: int) -> bytes:
    """Write ``digits`` times ten to the ``power``."""
    point = len(digits) + power
    if 0 <= power < 8:
        return digits + b"0" * power
    if power < 0 and (power > -7 or abs(point - 1) < 4):
        if point > 0:
            return digits[:point] + b"." + digits[point:]
        return b"0." + b"0" * -point + digits
    dot = b"." if len(digits) > 1 else b""
    return b"%b%b%be%+d" % (digits[:1], dot, digits[1:], point - 1)


def _grisu2(number: float) -> tuple[bytes, int]:
    """The digits of a positive number, and the power of ten of the last.

    Loitsch's Grisu2 computes with 64 bits, so for about one number in a thousand its
    digits are not the shortest, which repr() gives: 1e23 is 9999999999999999e7.
    """
    fraction, exponent = frexp(number)
    middle = int(fraction * 2.0**64)
    gap = 1 << (10 + max(0, -1021 - exponent))  # Half the way to the next double.
    gap_below = gap >> 1 if fraction == 0.5 and exponent > -1021 else gap

    factor, shift, power = _POWERS.get(exponent) or _power_of_ten(exponent)
    high = (((middle + gap) * factor + _HALF) >> 64) - 1
    low = (((middle - gap_below) * factor + _HALF) >> 64) + 1
    width = (high - low) * _SCALE
    above = (high - ((middle * factor + _HALF) >> 64)) * _SCALE
    high *= _SCALE

    # Cut ``high`` off at the coarsest decimal place that keeps it above ``low``.
    place = len(b"%d" % (width >> shift))
    if high % (_TENS[place] << shift) > width:
        place -= 1
    unit = _TENS[place] << shift
    digits, rest = high // unit, high % unit
    while rest + unit <= width and 2 * (above - rest) > unit:  # Approach the number.
        digits -= 1
        rest += unit

    text = b"%d" % digits
    short = text.rstrip(b"0")
    return short, place - 20 - power + len(text) - len(short)


def _power_of_ten(exponent: int) -> tuple[int, int, int]:
    """Find the first of every eighth power of ten that leaves a product with at most
    60 fractional bits. Returns its top 64 bits, that fraction's size and the power."""
    power = -348
    while True:
        exact = Fraction(10) ** power
        size = (10 ** abs(power)).bit_length()
        bits = size if power >= 0 else 1 - size
        shift = 64 - exponent - bits
        if shift <= 60:
            found = round(exact * Fraction(2) ** (64 - bits)), shift, power
            _POWERS[exponent] = found
            return found
        power += 8
