"""Requests that are whole and written the one usual way: nearly all there are.

There are two ways to take them, which find the same. Where the core is compiled,
native.c goes over the bytes; in plain Python hiredis is fastest, though everything it
says has to be checked. What neither takes is for the parser's exact path.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Final

import hiredis

from felixresp.build_info import COMPILED

if COMPILED:
    from felixresp import native

# For a large count, hiredis would allocate; of a set, it would make a list.
_COUNT_LINE_BYTES = 7
_UNUSUAL = re.compile(rb"\*\d{6}|~\d")
# Its reader may raise these: a map whose key is a list or a map is a TypeError.
_REFUSED = (hiredis.HiredisError, TypeError, ValueError)
# Each also ends the line before it.
_SIZE_LINES = [b"\r\n$%d\r\n" % size for size in range(256)]


class _Parsed:
    """hiredis, which was made for replies.

    It takes more than a request may be and does not say where it stands, so what it
    found counts only if writing it down again gives the data. It allocates what a
    count says, so a large one is not for it.
    """

    def __init__(self) -> None:
        self._reader = hiredis.Reader()  # It is empty between two calls.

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
                whole = _canonical(request) == data
            except _REFUSED:
                whole = False
            if whole:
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
        except _REFUSED:
            canonical = b""
        accepted = bool(canonical) and data.startswith(canonical)
        if not accepted or len(canonical) < len(data):
            self._reader = hiredis.Reader()  # The old one may be amid a request.
        if not accepted:
            return len(data)
        requests += found
        return len(data) - len(canonical)


# Take the requests at the start of some bytes; how many bytes are left.
take_whole: Final[Callable[[bytes, list[list[bytes]]], int]] = (
    native.take_whole if COMPILED else _Parsed().take
)


def as_taken(word: bytes) -> bytes:
    """A command as requests have it. A common one is always the same object there: a
    dict that has that as its key finds it without a look at the bytes."""
    requests: list[list[bytes]] = []
    take_whole(b"*1\r\n$%d\r\n%b\r\n" % (len(word), word), requests)
    return requests[0][0]


def _canonical(request: Sequence[bytes]) -> bytes:
    """The request written the one usual way. Raises TypeError for anything else."""
    if type(request) is not list or not request:
        raise TypeError
    if len(request) == 5:  # XADD key * field value needs no loop.
        a, b, c, d, e = request
        lines = _SIZE_LINES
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
        parts.append(_SIZE_LINES[size] if size < 256 else b"\r\n$%d\r\n" % size)
        parts.append(argument)
    parts.append(b"\r\n")
    return b"".join(parts)
