"""Parse requests: RESP arrays of bulk strings, and inline commands.

The requests and errors are the same however the input is split. Complete, canonical
requests take the fast path in fast_parser.py. Unusual or incomplete ones take the slow
path here, one at a time. Both enforce Redis's limits, and each length is checked as
soon as its header arrives.
"""

from __future__ import annotations

import re

from felixresp.config import Settings
from felixresp.protocol.fast_parser import take_whole

INLINE_BYTES_MAX = LINE_BYTES_MAX = 64 * 1024
_MULTIBULK_MAX = 2**31 - 1
_UNAUTHENTICATED_MULTIBULK_MAX = 10
_UNAUTHENTICATED_BULK_MAX = 16384
_ARGUMENT_OVERHEAD_BYTES = 40

_SHORT_HEADERS = {b"$%d\r\n" % size: size for size in range(256)}
_SHORT_HEADER_BYTES = 6
_INTEGER = re.compile(rb"0|-?[1-9]\d{0,18}")
_EMPTY = re.compile(rb"(?:\r?\n|\*0\r\n)+")  # Empty requests.
_STAR = ord("*")

_BAD_COUNT = b"invalid multibulk length"
_UNAUTHENTICATED_COUNT = b"unauthenticated multibulk length"
_BAD_SIZE = b"invalid bulk length"
_UNAUTHENTICATED_SIZE = b"unauthenticated bulk length"
_BIG_INLINE = b"too big inline request"
_UNBALANCED = b"unbalanced quotes in request"
_NO_REPLY = b""

# An inline argument is plain bytes, then at most one quoted part, which ends it.
_ARGUMENT = re.compile(
    rb"""([^ \t\r\n"']*)"""
    rb"""(?:"((?:\\.|[^"\\])*+)"(?=\s|\Z)"""
    rb"""|'((?:\\'|[^'])*+)'(?=\s|\Z)"""
    rb"""|(?=[ \t\r\n]|\Z))""",
    re.DOTALL,
)
_ESCAPE = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.))", re.DOTALL)
_ESCAPED = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}


class ProtocolError(Exception):
    """A fatal error for the connection. ``text`` is the reply, or empty for none."""

    def __init__(self, reason: bytes) -> None:
        super().__init__(reason)
        self.text = b"ERR Protocol error: " + reason if reason else b""


class TooLong(ProtocolError):
    """An argument exceeds proto-max-bulk-len. This is logged, since its sender is still
    writing when the connection closes, and seldom reads the error."""


class Parser:
    """The incremental parser for one connection.

    ``error`` must be sent after the replies to earlier requests; nothing more is parsed
    after it. While ``trusted`` is False (not authenticated), the limits are tight and
    each ``feed`` returns at most one request, because it may be AUTH. While ``more`` is
    set, feed ``b""`` to get the next.
    """

    __slots__ = (
        "_args",
        "_args_bytes",
        "_bulk_bytes",
        "_data",
        "_missing_args",
        "_pieces",
        "_pieces_bytes",
        "_pos",
        "_settings",
        "error",
        "more",
        "trusted",
    )

    def __init__(self, settings: Settings, *, trusted: bool = True) -> None:
        self._settings = settings
        self.trusted = trusted
        self.error: ProtocolError | None = None
        self.more = False

        self._data = b""
        self._pos = 0

        self._args: list[bytes] | None = None  # Arguments of an incomplete request.
        self._args_bytes = 0
        self._missing_args = 0  # Arguments still to come.
        # State of the argument being read; -1 means that its header is next.
        self._bulk_bytes = -1
        self._pieces: list[bytes] = []
        self._pieces_bytes = 0

    @property
    def missing_bytes(self) -> int:
        """Bytes still missing from the argument being read."""
        return max(self._bulk_bytes + 2 - self._pieces_bytes, 0)

    @property
    def unread_bytes(self) -> int:
        """Bytes fed that are not yet part of a complete argument."""
        return len(self._data) - self._pos + self._pieces_bytes

    @property
    def arguments(self) -> list[bytes]:
        """The arguments received so far of an incomplete request."""
        return self._args or []

    def feed(self, data: bytes) -> list[list[bytes]]:
        """The requests that ``data`` completes."""
        requests: list[list[bytes]] = []

        # The fast path is tried only once, because it scans all remaining input.
        try_fast_path = self.trusted
        if (
            try_fast_path
            and self._args is None
            and not self._data
            and self.error is None
        ):
            try_fast_path = False
            remaining = take_whole(data, requests)
            if not remaining:
                return requests
            data = data[-remaining:]
        elif self.error is not None:
            return requests

        if data:
            self._data = self._data[self._pos :] + data if self._data else data
            self._pos = 0
        try:
            self._parse(requests, try_fast_path=try_fast_path)
        except ProtocolError as error:
            # A traceback would keep the callers' frames alive.
            self.error = error.with_traceback(None)
            self.more = False
            self._data, self._args, self._pieces = b"", None, []
            return requests

        self.more = bool(requests) and not self.trusted and self._pos < len(self._data)
        # Drop the parsed input. While more requests wait, that would copy the rest for
        # each of them, so it is left until new data arrives.
        if self._pos and not self.more:
            self._data = self._data[self._pos :]
            self._pos = 0
        return requests

    def _parse(self, requests: list[list[bytes]], *, try_fast_path: bool) -> None:
        """The slow path. With ``try_fast_path``, switch back once between requests."""
        while self._pos < len(self._data):
            if self._args is None:
                if empty := _EMPTY.match(self._data, self._pos):
                    self._pos = empty.end()
                    continue
                if self._data[self._pos] != _STAR:
                    is_complete = self._read_inline(requests)
                elif try_fast_path:
                    try_fast_path = False
                    remaining = take_whole(self._data[self._pos :], requests)
                    self._pos = len(self._data) - remaining
                    continue
                else:
                    is_complete = self._read_array_header()
            elif self._bulk_bytes < 0:
                self._read_short_bulks()
                is_complete = self._read_bulk_header()
            else:
                is_complete = self._read_bulk(requests)

            if not is_complete or (requests and not self.trusted):
                break
        self._check_size()

    def _read_array_header(self) -> bool:
        line = self._read_line(b"too big mbulk count string")
        if line is None:
            return False
        count = _parse_integer(line[1:])
        if count is None or count > _MULTIBULK_MAX:
            raise ProtocolError(_BAD_COUNT)
        if not self.trusted and count > _UNAUTHENTICATED_MULTIBULK_MAX:
            raise ProtocolError(_UNAUTHENTICATED_COUNT)
        if count > 0:
            self._args, self._args_bytes, self._missing_args = [], 0, count
        return True

    def _read_short_bulks(self) -> None:
        """Read short, complete arguments in a tight loop, as a request may have a
        million. The last one, and anything unusual, is left to the general code."""
        data, at, args = self._data, self._pos, self._args
        assert args is not None

        before = len(args)
        limit = before + self._missing_args - 1
        while len(args) < limit:
            start = data.find(b"\n", at, at + _SHORT_HEADER_BYTES) + 1
            size = _SHORT_HEADERS.get(data[at:start], -1)
            end = start + size
            if size < 0 or data[end : end + 2] != b"\r\n":
                break
            args.append(data[start:end])
            self._args_bytes += size + _ARGUMENT_OVERHEAD_BYTES
            at = end + 2

        self._missing_args -= len(args) - before
        self._pos = at

    def _read_bulk_header(self) -> bool:
        line = self._read_line(b"too big bulk count string")
        if line is None:
            return False
        if line[:1] != b"$":
            raise ProtocolError(b"expected '$', got '%b'" % (line[:1] or b" "))

        size = _parse_integer(line[1:])
        if size is None or not 0 <= size <= self._settings.proto_max_bulk_len:
            is_long = self.trusted and size is not None and size > 0
            raise (TooLong if is_long else ProtocolError)(_BAD_SIZE)
        if not self.trusted and size > _UNAUTHENTICATED_BULK_MAX:
            raise ProtocolError(_UNAUTHENTICATED_SIZE)
        self._bulk_bytes = size
        return True

    def _read_bulk(self, requests: list[list[bytes]]) -> bool:
        """Read what has arrived of an argument and its CRLF; True if it is complete."""
        needed = self._bulk_bytes + 2 - self._pieces_bytes
        start = self._pos
        piece = self._data[start : start + needed]
        self._pos += len(piece)
        if len(piece) < needed:
            self._pieces.append(piece)
            self._pieces_bytes += len(piece)
            return False

        if self._pieces and len(piece) > 1:  # Copies a large argument only once.
            argument = b"".join((*self._pieces, piece[:-2]))
        else:
            argument = b"".join((*self._pieces, piece))[:-2]
        self._pieces, self._pieces_bytes = [], 0

        assert self._args is not None
        self._args.append(argument)
        self._args_bytes += self._bulk_bytes + _ARGUMENT_OVERHEAD_BYTES
        self._bulk_bytes = -1
        self._missing_args -= 1
        if not self._missing_args:
            requests.append(self._args)
            self._args = None
        return True

    def _read_inline(self, requests: list[list[bytes]]) -> bool:
        start = self._pos
        end = self._data.find(b"\n", start, start + INLINE_BYTES_MAX + 1)
        if end < 0:
            if len(self._data) - start > INLINE_BYTES_MAX:
                raise ProtocolError(_BIG_INLINE)
            return False

        self._pos = end + 1
        args = split_inline(self._data[start:end].removesuffix(b"\r"))
        if args is None:
            raise ProtocolError(_UNBALANCED)
        if args:
            requests.append(args)
        return True

    def _read_line(self, too_big: bytes) -> bytes | None:
        start = self._pos
        end = self._data.find(b"\r", start, start + LINE_BYTES_MAX + 1)
        if end < 0 and len(self._data) - start > LINE_BYTES_MAX:
            raise ProtocolError(too_big)
        if end < 0 or end + 2 > len(self._data):
            return None
        self._pos = end + 2  # As in Redis, any byte may stand for the line feed.
        return self._data[start:end]

    def _check_size(self) -> None:
        buffered = self.unread_bytes
        if self._args is not None:
            buffered += self._args_bytes
        if buffered > self._settings.client_query_buffer_limit:
            raise ProtocolError(_NO_REPLY)


def split_inline(line: bytes) -> list[bytes] | None:
    """The arguments of an inline command; None when its quotes do not match."""
    args: list[bytes] = []
    pos = 0
    while True:
        while line[pos : pos + 1].isspace():
            pos += 1
        if pos == len(line):
            return args

        found = _ARGUMENT.match(line, pos)
        if found is None:
            return None

        plain, double, single = found.groups()
        if double is not None:
            plain += _ESCAPE.sub(_unescape, double)
        elif single is not None:
            plain += single.replace(b"\\'", b"'")
        args.append(plain)
        pos = found.end()


def _unescape(found: re.Match[bytes]) -> bytes:
    digits, letter = found.groups()
    return bytes((int(digits, 16),)) if digits else _ESCAPED.get(letter, letter)


def _parse_integer(digits: bytes) -> int | None:
    return int(digits) if _INTEGER.fullmatch(digits) else None
