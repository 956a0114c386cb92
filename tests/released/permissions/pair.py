"""A client of two servers, which must give it the same replies."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress

from conformance import wire
from tests.support.server_process import HOST

CLOSED = "closed"
# A time of these decades, alone or in an ID; the random half of a receipt.
_VARYING = re.compile(r"\b[12]\d{12}(-\d+)?\b|:[0-9a-f]{16}$")
_VARYING_FIELDS = "age-seconds", "client-info", "entry-id"
_REFUSALS = {
    "auth": re.compile("NOAUTH"),
    "command": re.compile("permissions? to (run|execute)"),
    **{
        reason: re.compile(f"(?s)permissions? to (access|touch).* {reason}")
        for reason in ("key", "group", "channel")
    },
    "pattern": re.compile("ACL permissions"),  # Of SORT's BY and GET.
}


class Pair:
    """Its requests go to ``history``, which explains a failure."""

    def __init__(self, ports: Sequence[int], name: str, history: list) -> None:
        self.connections = [wire.Connection(HOST, port) for port in ports]
        self._name, self._history = name, history

    def close(self) -> None:
        for connection in self.connections:
            connection.close()

    def run(self, *requests: Sequence[str], view=None) -> list:
        """Pipeline the requests. ``view`` chooses what to compare of a reply."""
        self.send(*requests)
        return [self.read(request, view) for request in requests]

    def send(self, *requests: Sequence[str]) -> None:
        self._history += [(self._name, request) for request in requests]
        data = b"".join(
            wire.request([word.encode("latin-1") for word in request])
            for request in requests
        )
        for connection in self.connections:
            with suppress(wire.ConnectionClosed):  # The next read shows it.
                connection.send_raw(data)

    def read(self, request: Sequence[str], view=None):
        replies = map(_read, self.connections)
        old, new = map(view, replies) if view else replies
        assert new == old, f"{request}\nlast release: {old!r}\nnow: {new!r}"
        return new


def outcome(reply) -> str:
    """The reason of a refusal, or else "closed", "error" or "allowed"."""
    if isinstance(reply, list):
        return "allowed"
    for reason, text in _REFUSALS.items():
        if text.search(reply):
            return reason
    if reply == CLOSED:
        return CLOSED
    return "error" if reply.startswith("-") else "allowed"


def only_refusal(reply) -> str:
    """A view for commands whose results depend on time, chance or the release."""
    return "+passed" if outcome(reply) in ("allowed", "error") else reply


def _read(connection: wire.Connection):
    try:
        return _plain(connection.read())
    except wire.ConnectionClosed:
        return CLOSED


def _plain(reply: wire.Reply):
    """Lists and strings, each of which begins with its RESP type."""
    if reply.parts is None:
        text = reply.kind + reply.text if reply.text else reply.raw
        return _VARYING.sub("#", text.decode("latin-1"))
    parts = [reply.kind.decode()]
    for part in reply.parts:
        parts.append("#" if parts[-1][1:] in _VARYING_FIELDS else _plain(part))
    return parts
