"""Announce a failover to the Sentinel clients that a standby is proxying.

If the primary's host becomes unreachable, only the standbys can send +switch-master. So
they parse the primary's replies to learn what each client subscribes to. Only a
top-level confirmation counts, never a lookalike inside a message or a value.
"""

from __future__ import annotations

import re
from typing import Final

from felixresp.commands.glob import matches
from felixresp.commands.operations.sentinel import MASTER_NAME, SWITCH_CHANNEL
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Push

_UNREAD_BYTES_MAX: Final = 128 * 1024  # Twice the longest pattern.
_CONFIRMATION: Final = re.compile(
    rb"([*>])3\r\n\$\d+\r\n(p?)(un)?subscribe\r\n\$\d+\r\n(.*)\r\n:\d+\r\n", re.DOTALL
)
# The first line of a reply: an array, a map, a string, or a complete scalar.
_HEAD: Final = re.compile(
    rb"[*~>](\d{1,9})\r\n|%(\d{1,9})\r\n|[$=](\d{1,9})\r\n|[^\r\n]+\r\n"
)


class SentinelSubscribers:
    """One client's subscriptions to +switch-master.

    The object is true if the client has one, and is not in the middle of a reply.
    """

    def __init__(self, known_primary: tuple[str, int] | None = None) -> None:
        # The primary when the client connected, or the last one announced to it.
        self.known_primary = known_primary
        self._unread = b""  # The start of an incomplete reply.
        self._gave_up = False
        # The RESP version of each subscription, by kind (b"p" for a pattern) and name.
        self._resp_versions: dict[tuple[bytes, bytes], int] = {}

    def __bool__(self) -> bool:
        return bool(self._resp_versions) and not self._unread

    def read(self, replies: bytes) -> None:
        """Scan replies for confirmations. Gives up on a very long reply, which no
        Sentinel client would get."""
        if self._gave_up:
            return

        data, start = self._unread + replies, 0
        while end := _end_of_reply(data, start):
            if found := _CONFIRMATION.fullmatch(data, start, end):
                self._note_confirmation(*found.groups(b""))
            start = end
        self._unread = data[start:]

        if len(self._unread) > _UNREAD_BYTES_MAX:
            self._gave_up, self._unread = True, b""
            self._resp_versions.clear()

    def switch_master(self, old: tuple[str, int], new: tuple[str, int]) -> bytes:
        """The +switch-master messages that Sentinel would send to this client."""
        fields = MASTER_NAME.decode(), *old, *new
        message = SWITCH_CHANNEL, " ".join(map(str, fields)).encode()
        return b"".join(
            encode(Push((kind + b"message", *([name] if kind else []), *message)), resp)
            for (kind, name), resp in self._resp_versions.items()
        )

    def _note_confirmation(
        self, mark: bytes, kind: bytes, unsubscribed: bytes, name: bytes
    ) -> None:
        if unsubscribed:
            self._resp_versions.pop((kind, name), None)
        elif matches(name, SWITCH_CHANNEL) if kind else name == SWITCH_CHANNEL:
            self._resp_versions[kind, name] = 3 if mark == b">" else 2


def _end_of_reply(data: bytes, at: int) -> int:
    """The offset after the reply that starts at ``at``; 0 if it is incomplete."""
    missing = 1
    while missing:
        head = _HEAD.match(data, at)
        if head is None:
            return 0
        items, pairs, size = (int(number or 0) for number in head.groups())
        missing += items + 2 * pairs - 1
        at = head.end() + (size + 2 if head[3] else 0)
    return at if at <= len(data) else 0
