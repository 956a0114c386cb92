"""Let a client use EVALSHA on any shard once it has sent the script with EVAL.

A single server would have the script then, and some clients rely on that: ioredis sends
the text once for each connection, and cannot retry after a NOSCRIPT in a transaction.
"""

from __future__ import annotations

from hashlib import sha1
from typing import Final

from felixresp.config import MiB

_BYTES_MAX: Final = MiB
_SCRIPT_BYTES: Final = 512  # The memory that a remembered script takes beyond its text.


class SentScripts:
    """One client's newest scripts, each with the shards that have it."""

    def __init__(self) -> None:
        self._by_sha1: dict[bytes, tuple[bytes, set[int]]] = {}
        self._bytes = 0

    def adapt(self, request: list[bytes], shard: int, *, queued: bool) -> list[bytes]:
        """Return the request for this shard: EVALSHA becomes EVAL if the shard may lack
        the script. A request ``queued`` in MULTI may never run, so the shard is not
        assumed to have the script afterwards."""
        name = request[0].lower()
        if b"sha" in name:
            known = self._by_sha1.get(request[1].lower())
            if known is None or shard in known[1]:
                return request
            request = [name.replace(b"sha", b""), known[0], *request[2:]]
        else:
            known = self._remember(request[1])

        if not queued:
            known[1].add(shard)
        return request

    def _remember(self, text: bytes) -> tuple[bytes, set[int]]:
        key = sha1(text, usedforsecurity=False).hexdigest().encode()
        known = self._by_sha1.get(key)
        if known is None:
            known = self._by_sha1[key] = text, set()
            self._bytes += len(text) + _SCRIPT_BYTES
            while self._bytes > _BYTES_MAX:
                oldest, _ = self._by_sha1.pop(next(iter(self._by_sha1)))
                self._bytes -= len(oldest) + _SCRIPT_BYTES
        return known
