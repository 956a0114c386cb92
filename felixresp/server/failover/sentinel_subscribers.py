"""Clients of Redis Sentinel that are passed on, and want to hear of another master.

When the owner's machine is gone without a word, only the servers that stood by can tell
them. So these read along in the owner's answers who listens, and to what. Only a reply
of its own confirms that: what looks like one in a message or a value is not taken.
"""

from __future__ import annotations

import re
from typing import Final

from felixresp.commands.glob import matches
from felixresp.commands.operations.sentinel import MASTER_NAME, SWITCH_CHANNEL
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Push

_UNREAD_BYTES_MAX: Final = 128 * 1024  # The longest pattern has half of it.
_CONFIRMATION: Final = re.compile(
    rb"([*>])3\r\n\$\d+\r\n(p?)(un)?subscribe\r\n\$\d+\r\n(.*)\r\n:\d+\r\n", re.DOTALL
)
# What a reply begins with: a list, a map, a text, or all there is of it.
_HEAD: Final = re.compile(
    rb"[*~>](\d{1,9})\r\n|%(\d{1,9})\r\n|[$=](\d{1,9})\r\n|[^\r\n]+\r\n"
)


class SentinelSubscribers:
    """What one client listens to; true while it is to hear of another master."""

    def __init__(self) -> None:
        self._unread = b""  # The rest of this reply is still to come.
        self._lost = False
        self._protocols: dict[tuple[bytes, bytes], int] = {}  # By kind and name.

    def __bool__(self) -> bool:
        return bool(self._protocols) and not self._unread

    def read(self, answers: bytes) -> None:
        """Who is sent very long replies is no client of Sentinel."""
        if self._lost:
            return
        data, start = self._unread + answers, 0
        while end := _end_of_reply(data, start):
            if found := _CONFIRMATION.fullmatch(data, start, end):
                self._note(*found.groups(b""))
            start = end
        self._unread = data[start:]
        if len(self._unread) > _UNREAD_BYTES_MAX:
            self._lost, self._unread = True, b""
            self._protocols.clear()

    def tell(self, old: tuple[str, int], new: tuple[str, int]) -> bytes:
        """What Sentinel says when another server is the master."""
        words = MASTER_NAME.decode(), *old, *new
        message = SWITCH_CHANNEL, " ".join(map(str, words)).encode()
        return b"".join(
            encode(Push((kind + b"message", *([name] if kind else []), *message)), resp)
            for (kind, name), resp in self._protocols.items()
        )

    def _note(self, mark: bytes, kind: bytes, ended: bytes, name: bytes) -> None:
        if ended:
            self._protocols.pop((kind, name), None)
        elif matches(name, SWITCH_CHANNEL) if kind else name == SWITCH_CHANNEL:
            self._protocols[kind, name] = 3 if mark == b">" else 2


def _end_of_reply(data: bytes, at: int) -> int:
    """0 where it is not all there."""
    missing = 1
    while missing:
        head = _HEAD.match(data, at)
        if head is None:
            return 0
        items, pairs, size = (int(number or 0) for number in head.groups())
        missing += items + 2 * pairs - 1
        at = head.end() + (size + 2 if head[3] else 0)
    return at if at <= len(data) else 0
