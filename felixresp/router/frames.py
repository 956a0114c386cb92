"""Find where replies end in a shard's output, without decoding them."""

from __future__ import annotations

from typing import Final

_DOLLAR: Final = 36
_STAR: Final = 42
_EQUALS: Final = 61
_BANG: Final = 33
_PERCENT: Final = 37
_TILDE: Final = 126
_BAR: Final = 124
PUSH: Final = 62
_MINUS: Final = 45
_ZERO: Final = 48
_CR: Final = 13


class Frames:
    """Follows one stream of RESP2 or RESP3. A frame is a whole reply or push message.

    Data may end anywhere. Only a header with a length is left unread if it is cut off:
    the caller must pass it again, with the next data.
    """

    def __init__(self) -> None:
        self.kind = 0  # The first byte of the current frame.
        self.missing = 0  # Values that the frame still lacks; 0 between frames.
        self._bulk_bytes = 0  # Bytes left of the current bulk string, with its CRLF.
        self._in_line = False  # The data ended within a one-line value.

    def scan(self, data: bytes, at: int) -> int:
        """Return the position after the frame at ``at``. If ``missing`` is set
        afterwards, the frame goes on, and the position is where to continue."""
        size, missing = len(data), self.missing
        if not missing:
            self.kind, missing = data[at], 1

        bulk_bytes, in_line = self._bulk_bytes, self._in_line
        while missing and at < size:
            # Skip the content of a bulk string.
            if bulk_bytes:
                if bulk_bytes > size - at:
                    bulk_bytes, at = bulk_bytes - (size - at), size
                else:
                    bulk_bytes, at, missing = 0, at + bulk_bytes, missing - 1
                continue

            # Skip a one-line value, such as an integer or an error.
            kind = 0 if in_line else data[at]
            is_bulk = kind in (_DOLLAR, _EQUALS, _BANG)
            if not is_bulk and kind not in (_STAR, _PERCENT, _TILDE, PUSH, _BAR):
                at = data.find(b"\n", at) + 1
                in_line = not at
                at, missing = (size, missing) if in_line else (at, missing - 1)
                continue

            # Read the length of a bulk string, or the count of an aggregate.
            end, number = at + 1, 0
            while end < size and data[end] != _CR:
                number = number * 10 + data[end] - _ZERO
                end += 1
            if end + 2 > size:
                break
            if data[at + 1] == _MINUS:  # A null of RESP2.
                missing -= 1
            elif is_bulk:
                bulk_bytes = number + 2
            elif kind == _BAR:  # Attributes precede their value.
                missing += 2 * number
            else:
                missing += (2 * number if kind == _PERCENT else number) - 1
            at = end + 2

        self.missing, self._bulk_bytes, self._in_line = missing, bulk_bytes, in_line
        return at
