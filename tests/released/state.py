"""The data of a released store as a client sees it, one line for each value.

A release's expected lines must all be among these, so new fields do no harm.
"""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path
from typing import Any

from tests.wire import Refused, Wire


def state(wire: Wire, release: Path) -> Iterator[str]:
    """Restores the release's DUMP payloads too, and leaves the keys as they were."""
    yield f"keys = {sorted(wire.call('KEYS', '*'))}"
    for key, dump in (("restored-string", "binary"), ("restored-stream", "jobs")):
        payload = (release / f"{dump}.dump").read_bytes()
        yield f"RESTORE {key} = {wire.call('RESTORE', key, 0, payload)}"
    for at, (entry_id, fields) in enumerate(wire.call("XRANGE", "large", "-", "+")):
        yield f"large[{at}] = {entry_id} {sha256(b'|'.join(fields)).hexdigest()[:16]}"
    for command in _commands():
        try:
            reply = wire.call(*command.split())
        except Refused as error:
            reply = f"ERROR {error}"
        if command.startswith("XPENDING") and command.endswith("100"):
            reply = [[*row[:2], *row[3:]] for row in reply]  # without the idle time
        yield from _lines(command, reply)


def _commands() -> Iterator[str]:
    for stream in ("jobs", "restored-stream"):
        yield from (f"XINFO STREAM {stream} FULL COUNT 0", f"XRANGE {stream} - +")
        for group in (f"{stream} {name}" for name in ("lease", "redis", "set")):
            yield from (f"XPENDING {group}", f"XPENDING {group} - + 100")
            yield from (f"XDLQ LIST {group}", f"XINFO CONSUMERS {group}")
            yield from (f"XGROUP CONFIG GET {group}", f"XGROUP DESCRIBE {group}")
            yield from (f"XEXPLAIN {group} {number}-0" for number in range(1, 21))
    for key in ("plain", "expires", "binary", "gone", "restored-string"):
        yield from (f"GET {key}", f"PEXPIRETIME {key}")
    yield from ("SELECT 3", "GET in-db-3", "SELECT 0", "XLEN once", "BITCOUNT bits")
    yield from ("ACL LIST", "DEL restored-string restored-stream")
    yield from ("XADD later 1-0 f v", "XGROUP CREATE later g 0")
    yield from ("XREADGROUP GROUP g c STREAMS later >", "XACK later g 1-0", "DEL later")


def _lines(place: str, reply: Any) -> Iterator[str]:
    if not isinstance(reply, list) or not reply:
        yield f"{place} = {reply!r}"
    elif _is_map(reply):
        for name, value in zip(reply[::2], reply[1::2], strict=True):
            yield from _lines(f"{place}.{name.decode()}", value)
    else:
        for at, value in enumerate(reply):
            yield from _lines(f"{place}[{at}]", value)


def _is_map(reply: list[Any]) -> bool:
    names = (isinstance(name, bytes) and name[:1].isalpha() for name in reply[::2])
    return len(reply) % 2 == 0 and all(names)
