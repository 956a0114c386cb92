"""Splits a PostgreSQL connection into messages, and names the statement of each.

The formats are in PostgreSQL's manual, "Frontend/Backend Protocol".
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import count
from typing import NamedTuple

CONNECT = "(connect)"  # Stands for the statement during the handshake.
_UNTYPED = {80877102: "CancelRequest", 80877103: "SSLRequest"}
_REQUESTS = {
    "B": "Bind",
    "C": "Close",
    "D": "Describe",
    "E": "Execute",
    "H": "Flush",
    "P": "Parse",
    "Q": "Query",
    "S": "Sync",
    "X": "Terminate",
}
_REPLIES = {
    "1": "ParseComplete",
    "2": "BindComplete",
    "3": "CloseComplete",
    "C": "CommandComplete",
    "D": "DataRow",
    "E": "ErrorResponse",
    "K": "BackendKeyData",
    "N": "NoticeResponse",
    "R": "Authentication",
    "S": "ParameterStatus",
    "T": "RowDescription",
    "Z": "ReadyForQuery",
    "n": "NoData",
    "s": "PortalSuspended",
    "t": "ParameterDescription",
}
_connections = count()


class Message(NamedTuple):
    data: bytes
    from_server: bool
    kind: str  # The manual's name, which also tells the direction.
    connection: int
    statement: str
    parameters: bytes  # As the statement's Bind has them.
    previous: str  # The statement before it on this connection.


class Conversation:
    """One connection without TLS. A reply is attributed to the newest request, which is
    right for a client that does not pipeline different statements."""

    def __init__(self) -> None:
        self._number = next(_connections)
        self._buffers = {False: bytearray(), True: bytearray()}
        self._started = self._asked_for_tls = self._just_parsed = False
        self._prepared: dict[bytes, str] = {}
        self._statement, self._parameters, self._previous = CONNECT, b"", ""

    def feed(self, data: bytes, from_server: bool) -> Iterator[Message]:
        """The messages that these bytes complete."""
        buffer = self._buffers[from_server]
        buffer += data
        while size := self._complete_size(buffer, from_server):
            whole = bytes(buffer[:size])
            del buffer[:size]
            kind = self._reply(whole) if from_server else self._request(whole)
            context = self._statement, self._parameters, self._previous
            yield Message(whole, from_server, kind, self._number, *context)

    def _complete_size(self, buffer: bytearray, from_server: bool) -> int:
        """The size of the first message, or 0 while a part of it is missing."""
        if from_server and self._asked_for_tls:
            return min(1, len(buffer))
        at = 1 if from_server or self._started else 0  # Startup has no type byte.
        size = at + int.from_bytes(buffer[at : at + 4])
        return size if len(buffer) >= max(size, at + 4) else 0

    def _reply(self, data: bytes) -> str:
        if self._asked_for_tls:
            self._asked_for_tls = False
            return "SSLResponse"
        return _REPLIES.get(chr(data[0]), f"Reply-{chr(data[0])}")

    def _request(self, data: bytes) -> str:
        if not self._started:
            kind = _UNTYPED.get(int.from_bytes(data[4:8]), "StartupMessage")
            self._started = kind == "StartupMessage"
            self._asked_for_tls = kind == "SSLRequest"
            return kind
        kind, body = _REQUESTS.get(chr(data[0]), f"Request-{chr(data[0])}"), data[5:]
        if kind == "Query":
            self._begin(_text(body[:-1]))
        elif kind == "Parse":
            name, text, _ = body.split(b"\0", 2)
            self._prepared[name] = _text(text)
            self._begin(self._prepared[name])
            self._just_parsed = True
        elif kind == "Bind":
            _, name, parameters = body.split(b"\0", 2)
            statement = self._prepared.get(name, "")
            if not (self._just_parsed and statement == self._statement):
                self._begin(statement)
            self._parameters, self._just_parsed = parameters, False
        return kind

    def _begin(self, statement: str) -> None:
        self._previous, self._statement = self._statement, statement
        self._parameters, self._just_parsed = b"", False


def _text(statement: bytes) -> str:
    return " ".join(statement.decode(errors="replace").split())
