"""The frames that shards send each other. Each frame is answered by one frame.

A frame is its length and then its fields as packed words. The messages of shard
channels are packed into one last word.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from felixresp.engine.collections.words import pack_words, unpack_words
from felixresp.engine.errors import BadPayload
from felixresp.server.net.links import Reader

_LENGTH_BYTES: Final = 4
_FRAME_BYTES_MAX: Final = 1 << 28
_READ_BYTES: Final = 1 << 16


class Frame(NamedTuple):
    sender: int
    wants_events: bool
    users_version: int
    users: bytes  # As in an ACL file; empty unless the receiver's are older.
    messages: list[bytes]  # Two items for each message: its channel and its text.
    # JSON of what CONFIG SET gave all shards, for one that has restarted.
    settings: bytes = b""
    shard_messages: Sequence[bytes] = ()

    def __bytes__(self) -> bytes:
        numbers = b"%d %d %d" % (self.sender, self.wants_events, self.users_version)
        last = [pack_words(list(self.shard_messages))] if self.shard_messages else []
        body = pack_words([numbers, self.users, self.settings, *self.messages, *last])
        return len(body).to_bytes(_LENGTH_BYTES) + body


async def read_frame(stream: Reader) -> Frame:
    """Read one frame. Raises OSError.

    No more can follow it yet, as the other side waits for this side's frame.
    """
    data, size = bytearray(), 0
    while len(data) < _LENGTH_BYTES + size:
        more = await stream.read(_READ_BYTES)
        data += more
        if len(data) >= _LENGTH_BYTES:
            size = int.from_bytes(data[:_LENGTH_BYTES])
        if not more or size > _FRAME_BYTES_MAX:
            raise ConnectionResetError

    try:
        numbers, users, settings, *messages = unpack_words(bytes(data[_LENGTH_BYTES:]))
        sender, wants_events, version = map(int, numbers.split())
        by_slot = unpack_words(messages.pop()) if len(messages) % 2 else []
        return Frame(
            sender, bool(wants_events), version, users, messages, settings, by_slot
        )
    except BadPayload, ValueError:
        raise ConnectionResetError from None
