"""The parser's fast path: complete requests in canonical RESP, which is nearly all.

There are two implementations with the same results. The compiled core uses native.c. In
plain Python hiredis is fastest, although its output must be verified. Anything else is
left to the slow path in parser.py.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Final

import hiredis

from felixresp.build_info import COMPILED

if COMPILED:
    from felixresp import native

# Input that hiredis must not see: it would allocate memory for an array count of six
# digits or more, and would turn a RESP3 set into a list.
_COUNT_LINE_BYTES = 7
_UNUSUAL = re.compile(rb"\*\d{6}|~\d")
# TypeError comes from a map whose key is a list or a map.
_HIREDIS_ERRORS = (hiredis.HiredisError, TypeError, ValueError)
# Each header starts with the CRLF that ends the line before it.
_BULK_HEADERS = [b"\r\n$%d\r\n" % size for size in range(256)]


class _HiredisParser:
    """Parses requests with hiredis, which is designed for replies.

    hiredis accepts more than valid requests and does not report its position, so a
    result counts only if re-encoding it reproduces the input. It also allocates
    whatever an array header announces, so large counts are kept away from it.
    """

    def __init__(self) -> None:
        self._reader = hiredis.Reader()  # Empty between calls.

    def take(self, data: bytes, requests: list[list[bytes]]) -> int:
        if not data.startswith(b"*"):
            return len(data)

        # One request, perhaps with the ID * in it, is by far the most common.
        if (
            data.count(b"*") - data.count(b"\n*\r\n") == 1
            and data.find(b"\r", 1, _COUNT_LINE_BYTES) > 0
        ):
            reader = self._reader
            reader.feed(data)
            try:
                request = reader.gets()
                complete = _canonical(request) == data
            except _HIREDIS_ERRORS:
                complete = False
            if complete:
                requests.append(request)
                return 0
            self._reader = hiredis.Reader()
        return self._take_several(data, requests)

    def _take_several(self, data: bytes, requests: list[list[bytes]]) -> int:
        if _UNUSUAL.search(data):
            return len(data)

        reader = self._reader
        reader.feed(data)
        found: list[list[bytes]] = []
        try:
            while (request := reader.gets()) is not False:
                found.append(request)
            canonical = b"".join(map(_canonical, found))
        except _HIREDIS_ERRORS:
            canonical = b""

        accepted = bool(canonical) and data.startswith(canonical)
        if not accepted or len(canonical) < len(data):
            self._reader = hiredis.Reader()  # The old one may hold a partial request.
        if not accepted:
            return len(data)
        requests += found
        return len(data) - len(canonical)


# Append the complete requests at the start of the data; return the bytes left over.
take_whole: Final[Callable[[bytes, list[list[bytes]]], int]] = (
    native.take_whole if COMPILED else _HiredisParser().take
)


def intern_command(name: bytes) -> bytes:
    """The command name as the parser returns it. A common name is always the same
    object, so a dict keyed by it matches by identity, without comparing bytes."""
    requests: list[list[bytes]] = []
    take_whole(b"*1\r\n$%d\r\n%b\r\n" % (len(name), name), requests)
    return requests[0][0]


def _canonical(request: Sequence[bytes]) -> bytes:
    """Encode a request in canonical RESP. Raises TypeError if it is not a request."""
    if type(request) is not list or not request:
        raise TypeError

    if len(request) == 5:  # XADD key * field value needs no loop.
        a, b, c, d, e = request
        lines = _BULK_HEADERS
        if len(a) < 256 > len(b) and len(c) < 256 > len(d) and len(e) < 256:
            # fmt: off
            return b"".join((
                b"*5", lines[len(a)], a, lines[len(b)], b, lines[len(c)], c,
                lines[len(d)], d, lines[len(e)], e, b"\r\n",
            ))
            # fmt: on

    parts = [b"*%d" % len(request)]
    for argument in request:
        size = len(argument)
        parts.append(_BULK_HEADERS[size] if size < 256 else b"\r\n$%d\r\n" % size)
        parts.append(argument)
    parts.append(b"\r\n")
    return b"".join(parts)


def read_reply(data: bytes) -> object:
    """Decode one whole reply of felixresp's own, in RESP2 or RESP3."""
    reader = hiredis.Reader()
    reader.feed(data)
    return reader.gets()
