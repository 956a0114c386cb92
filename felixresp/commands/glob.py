"""Glob patterns as Redis matches them: ``*`` ``?`` ``[a-z]`` ``[^a]`` ``\\``.

Matching backtracks only to the latest ``*``. The time is linear, unless the pattern has
``?``, ``[`` or ``\\``: then it is at most the product of the two lengths, spent in C.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache

from felixresp.system.gil import in_slices

# Below, 0x2A is *, 0x3F is ?, 0x5B is [, 0x5C is \ and 0x5D is ].

_COMPILED_BYTES_MAX = 64  # A longer pattern takes more time to compile than to match.
# Compiling takes about as long as reading a pattern this often, plus this many bytes.
_COMPILING_READS, _COMPILING_BYTES = 16, 1024

_ESCAPED = re.compile(rb"\\(.)", re.DOTALL)
_SPECIAL = re.compile(rb"[*?\[]")
_GLOB_CHARACTERS = re.compile(rb"[*?\[\]\\]")

Match = Callable[[bytes], object]


def matcher(pattern: bytes) -> Match:
    """Return a function like ``matches``, several times faster on many strings."""
    if len(pattern) > _COMPILED_BYTES_MAX:
        return _LazyGlob(pattern).matches
    return _cached(pattern)


def matching(pattern: bytes, texts: Iterable[bytes]) -> list[bytes]:
    match = matcher(pattern)
    return [text for some in in_slices(texts) for text in some if match(text)]


def exactly(name: bytes) -> bytes:
    """Escape a name as a MATCH pattern that matches only that name."""
    return _GLOB_CHARACTERS.sub(rb"\\\g<0>", name)


def only_match(pattern: bytes) -> bytes | None:
    """Return the only string that the pattern matches; None if it has wildcards."""
    if _SPECIAL.search(_ESCAPED.sub(b"", pattern)):
        return None
    return _ESCAPED.sub(rb"\1", pattern)


class Glob:
    """A compiled pattern of any length. Use it for a pattern that is matched often."""

    __slots__ = ("_expression", "_first", "_has_star", "_last", "_middle", "pattern")

    def __init__(self, pattern: bytes) -> None:
        self.pattern = pattern
        self._expression: re.Pattern[bytes] | None = None
        if any(special in pattern for special in (b"?", b"[", b"\\")):
            self._expression = re.compile(_expression(pattern), re.DOTALL)

        # A pattern without ?, [ or \ is only literal runs with stars between them.
        runs = pattern.split(b"*")
        self._first, self._middle, self._last = runs[0], runs[1:-1], runs[-1]
        self._has_star = len(runs) > 1

    def matches(self, text: bytes) -> bool:
        if not text:
            return matches(self.pattern, text)
        if self._expression is not None:
            return self._expression.match(text) is not None
        return self._has_runs(text) if self._has_star else text == self.pattern

    def _has_runs(self, text: bytes) -> bool:
        """Tell whether the text has the pattern's literal runs, in order.

        A run between two stars can take its first occurrence, so nothing backtracks.
        """
        at, end = len(self._first), len(text) - len(self._last)
        if at > end or not (text.startswith(self._first) and text.endswith(self._last)):
            return False
        for run in self._middle:
            at = text.find(run, at, end)
            if at < 0:
                return False
            at += len(run)
        return True


class _LazyGlob:
    """A pattern that is compiled once a text has made that worth its time."""

    __slots__ = ("_compiled", "_pattern")

    def __init__(self, pattern: bytes) -> None:
        self._pattern = pattern
        self._compiled: Glob | None = None

    def matches(self, text: bytes) -> bool:
        if self._compiled is None:
            if (is_match := _interpret(self._pattern, text)) is not None:
                return is_match
            self._compiled = Glob(self._pattern)
        return self._compiled.matches(text)


@lru_cache
def _cached(pattern: bytes) -> Match:
    return Glob(pattern).matches


def _expression(pattern: bytes) -> bytes:
    """Translate a pattern to a regular expression."""
    # Translate each run, which is a part of the pattern between two stars.
    runs, pos = [bytearray()], 0
    while pos < len(pattern):
        byte = pattern[pos]
        pos += 1
        if byte == 0x2A:
            runs.append(bytearray())
        elif byte == 0x3F:
            runs[-1] += b"."
        elif byte == 0x5B:
            ranges, negated, pos = _read_class(pattern, pos)
            if not (ranges or negated):
                return b"(?!)"  # An empty class matches nothing.
            runs[-1] += _class_expression(ranges, negated=negated)
        else:
            if byte == 0x5C and pos < len(pattern):
                byte = pattern[pos]
                pos += 1
            runs[-1] += re.escape(bytes((byte,)))

    # Join the runs. An atomic group keeps a middle run at its first occurrence, so that
    # matching does not backtrack.
    parts = [bytes(run) for run in runs]
    first, *middle, last = [b"", *parts] if len(parts) == 1 else parts
    found = b"".join(b"(?>.*?%b)" % run for run in middle if run)
    anything = b".*" if len(runs) > 1 else b""
    return b"%b%b%b%b\\Z" % (first, found, anything, last)


def _class_expression(ranges: Sequence[tuple[int, int]], *, negated: bool) -> bytes:
    if not ranges:
        return b"."
    parts = [b"\\x%02x-\\x%02x" % each for each in sorted(set(ranges))]
    return b"[%b%b]" % (b"^" * negated, b"".join(parts))


def matches(pattern: bytes, text: bytes) -> bool:
    is_match = _interpret(pattern, text)
    return Glob(pattern).matches(text) if is_match is None else is_match


def _interpret(pattern: bytes, text: bytes) -> bool | None:
    """Match without compiling. Return None once backtracking, which reads the pattern
    again, has cost as much as compiling would."""
    if not text:
        return pattern in (b"", b"*")  # As in Redis, ** does not match an empty text.

    pos, at = 0, 0
    star, star_at = -1, 0  # Where to backtrack to after a mismatch.
    bytes_left = _COMPILING_READS * len(pattern) + _COMPILING_BYTES
    while at < len(text):
        if pos < len(pattern) and pattern[pos] == 0x2A:
            star, star_at = pos, at
            pos += 1
            continue

        after = _match_one(pattern, pos, text[at]) if pos < len(pattern) else -pos
        if after > 0:
            pos, at = after, at + 1
        elif star >= 0:
            bytes_left -= -after - star
            if bytes_left < 0:
                return None
            star_at += 1
            pos, at = star + 1, star_at
        else:
            return False
    return not pattern[pos:].strip(b"*")


def _match_one(pattern: bytes, pos: int, byte: int) -> int:
    """Match one byte; return the pattern's next position, negated at a mismatch."""
    match pattern[pos]:
        case 0x3F:
            return pos + 1
        case 0x5B:
            return _match_class(pattern, pos + 1, byte)
        case 0x5C if pos + 1 < len(pattern):
            pos += 1
    return pos + 1 if pattern[pos] == byte else -(pos + 1)


def _match_class(pattern: bytes, pos: int, byte: int) -> int:
    """Like _match_one, for a character class; ``pos`` is just after the ``[``."""
    ranges, negated, after = _read_class(pattern, pos)
    found = any(low <= byte <= high for low, high in ranges)
    return -after if found == negated else after


def _read_class(
    pattern: bytes, pos: int
) -> tuple[Sequence[tuple[int, int]], bool, int]:
    """Parse a character class into its ranges, whether it is negated, and the next
    position. An unclosed class extends to the end of the pattern."""
    negated = pattern[pos : pos + 1] == b"^"
    pos += negated

    ranges = []
    while pos < len(pattern) and pattern[pos] != 0x5D:
        low = high = pattern[pos]
        if low == 0x5C and pos + 1 < len(pattern):
            pos += 1
            low = high = pattern[pos]
        elif pattern[pos + 1 : pos + 2] == b"-" and pos + 2 < len(pattern):
            high = pattern[pos + 2]
            low, high = min(low, high), max(low, high)
            pos += 2
        ranges.append((low, high))
        pos += 1
    return ranges, negated, min(pos + 1, len(pattern))
