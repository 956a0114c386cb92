"""The data of a released store as a client sees it, one line for each value.

A release's expected lines must all be among these, so new fields do no harm.
"""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import sha1, sha256
from pathlib import Path
from typing import Any

from tests.support.replies import as_dict
from tests.support.wire import Refused, Wire

SCRIPT = b"return redis.call('LLEN', KEYS[1])"
_LENGTHS = {"hash": "HLEN", "list": "LLEN", "set": "SCARD", "zset": "ZCARD"}
_POLL_OF_LANES = "XREADGROUP GROUP lanes erin COUNT 9 STREAMS keyed >"
FULL_RULES = "block", "keep", "discard-old"  # Of dead-letters-full.
_PARTS = "saved", "journaled"  # In a checkpoint, and only in the journal.
# How the lines of `deliveries` begin.
DELIVERIES = _POLL_OF_LANES, "saved-", "journaled-", "rated ", "crowd delivers"


def state(wire: Wire, release: Path) -> Iterator[str]:
    """Restores the release's DUMP payloads too, and leaves the keys as they were."""
    yield f"keys = {sorted(wire.call('KEYS', '*'))}"
    if wire.call("EXISTS", "rated"):  # Such a store has nothing else.
        return
    for key, dump in (("restored-string", "binary"), ("restored-stream", "jobs")):
        payload = (release / f"{dump}.dump").read_bytes()
        yield f"RESTORE {key} = {wire.call('RESTORE', key, 0, payload)}"
    for at, (entry_id, fields) in enumerate(wire.call("XRANGE", "large", "-", "+")):
        yield f"large[{at}] = {entry_id} {sha256(b'|'.join(fields)).hexdigest()[:16]}"
    if wire.call("EXISTS", "later-jobs"):  # Since 0.3.0.
        yield from _collections(wire, release)
        yield from _scripts_and_schedules(wire)
    for key in ("visitors-few", "visitors-many"):  # Since 0.4.0.
        yield from ask(wire, f"PFCOUNT {key}")
    for part in _PARTS:
        if wire.call("EXISTS", f"{part}-alike"):  # Since 0.6.0.
            yield from ask(wire, f"XEXPLAIN {part}-alike g 1-0")
            told = as_dict(wire.call("XGROUP", "DESCRIBE", f"{part}-reset", "g"))
            yield f"{part}-reset has chosen {sorted(told[b'chosen-settings'])}"
        if wire.call("EXISTS", f"{part}-named"):  # Since 0.7.0.
            yield from _once_and_history(wire, f"{part}-named")
    if wire.call("EXISTS", "crowd"):  # Since 0.10.0.
        rules = wire.call("XGROUP", "KEYS", "crowd", "g", "RULES").split()
        yield from (f"crowd has the rule {rule}" for rule in rules)
        yield f"crowd has {len(rules)} rules"
    for command in _commands():
        yield from ask(wire, command)


def deliveries(wire: Wire) -> Iterator[str]:
    """What shows only in polls, trims and acks, which change the data."""
    yield from ask(wire, _POLL_OF_LANES)
    if wire.call("EXISTS", "rated"):  # Since 0.5.0.
        for group in ("all", "each"):
            yield f"rated {group} delivers {_poll(wire, 'rated', group)}"
    if wire.call("EXISTS", "crowd"):  # Since 0.10.0.
        yield f"crowd delivers {sorted(_poll(wire, 'crowd'))}"
    for part in _PARTS:
        if wire.call("EXISTS", f"{part}-spared"):  # Since 0.5.0.
            yield from _dead_letters(wire, part)
            yield from _cancelling(wire, f"{part}-cancelling")
        if wire.call("EXISTS", f"{part}-nodes"):  # Since 0.8.0.
            yield from _shared_nodes(wire, f"{part}-nodes")
        if wire.call("EXISTS", f"{part}-rules"):  # Since 0.9.0.
            yield from _key_rules(wire, f"{part}-rules")
        for key in (f"{part}-redriven", f"{part}-switched"):
            if wire.call("EXISTS", key):  # Since 0.6.0.
                yield f"{key} delivers {_poll(wire, key)}"


def _dead_letters(wire: Wire, part: str) -> Iterator[str]:
    for key in (f"{part}-{rule}" for rule in FULL_RULES):
        _, rule = wire.call("XGROUP", "CONFIG", "GET", key, "g", "dead-letters-full")
        count = wire.call("XDLQ", "LEN", key, "g")
        yield f"{key} = {rule}, {count} dead letters, delivers {_poll(wire, key)}"
    key = f"{part}-spared"
    yield f"{key} = {_ids(wire, key)}"
    wire.call("XDLQ", "REDRIVE", key, "g", "ALL")
    yield f"{key} after a redrive delivers {_poll(wire, key)}"
    key = f"{part}-limits"
    wire.call("XTRIM", key, "MAXLEN", 1)
    yield f"{key} after a trim = {_ids(wire, key)}"


def _cancelling(wire: Wire, key: str) -> Iterator[str]:
    yield f"{key} = {_ids(wire, key)}"
    heartbeat = f"XEXTEND {key} g 60000 IDS 2 1-0 3-0 CONSUMER w HEARTBEAT"
    yield f"{key} heartbeat = {wire.call(*heartbeat.split())}"
    yield f"{key} delivers {_poll(wire, key)}"
    wire.call("XACK", key, "g", "1-0", "3-0")
    yield f"{key} after the acks delivers {sorted(_poll(wire, key))}"


def _once_and_history(wire: Wire, key: str) -> Iterator[str]:
    for name in (f"{{{key}}}:once:order-{number}" for number in (1, 2)):
        yield from ask(wire, f"PEXPIRETIME {name}")
        yield from ask(wire, f"XADDONCE {key} {name} 1000 repeat * task repeat")
    yield from ask(wire, f"XLEN {key}")
    yield from ask(wire, f"XRANGE {{{key}}}:felixresp-history - +")
    yield from ask(wire, f"XGROUP CONFIG GET {key} g poison-isolation")


def _shared_nodes(wire: Wire, key: str) -> Iterator[str]:
    wire.call("XDLQ", "REDRIVE", key, "g", "ALL")
    read = "XREADGROUP", "GROUP", "g", "next", "COUNT", 99, "STREAMS", key, ">"
    while reply := wire.call(*read):
        for id_, fields in reply[0][1]:
            yield f"{key} delivers {id_} {sha256(b'|'.join(fields)).hexdigest()[:16]}"


def _key_rules(wire: Wire, key: str) -> Iterator[str]:
    for setting in ("late-ms", "failing-ms"):
        yield from ask(wire, f"XGROUP CONFIG GET {key} g {setting}", f"{key} has")
    yield f"{key} delivers {_poll(wire, key)}"
    yield from ask(wire, f"XGROUP KEYS {key} g", key)
    wire.call("XGROUP", "CONFIG", "RESET", key, "g", "key-rules")
    yield f"{key} without rules delivers {sorted(_poll(wire, key))}"


def _ids(wire: Wire, key: str) -> list[bytes]:
    return [id_ for id_, _ in wire.call("XRANGE", key, "-", "+")]


def _poll(wire: Wire, key: str, group: str = "g") -> list[bytes]:
    return [job[0] for job in wire.call("XPOLL", key, group, "next", "COUNT", 9) or ()]


def ask(wire: Wire, command: str, name: str = "") -> Iterator[str]:
    try:
        reply = wire.call(*command.split())
    except Refused as error:
        reply = f"ERROR {error}"
    if command.startswith("XPENDING") and command.endswith("100"):
        reply = [[*row[:2], *row[3:]] for row in reply]  # without the idle time
    return _lines(name or command, reply)


def _collections(wire: Wire, release: Path) -> Iterator[str]:
    for size in ("small", "large"):
        fields = sorted(as_dict(wire.call("HGETALL", f"hash-{size}")).items())
        contents = {
            "hash": [b"=".join(pair) for pair in fields],
            "list": wire.call("LRANGE", f"list-{size}", 0, -1),
            "set": sorted(wire.call("SMEMBERS", f"set-{size}")),
            "zset": wire.call("ZRANGE", f"zset-{size}", 0, -1, "WITHSCORES"),
        }
        for kind, words in contents.items():
            digest = sha256(b"|".join(words)).hexdigest()[:16]
            yield f"{kind}-{size} = {len(words)} {digest}"
    yield from ask(wire, "HPEXPIRETIME hash-expiring FIELDS 2 goes stays")
    yield from ask(wire, "PEXPIRETIME set-small")
    for dump in release.glob("*-*.dump"):
        restored = wire.call("RESTORE", "restored", 0, dump.read_bytes())
        yield f"RESTORE {dump.stem} = {restored}"
        yield from ask(wire, f"{_LENGTHS[dump.stem.partition('-')[0]]} restored")
        yield from ask(wire, "DEL restored", f"DEL restored {dump.stem}")


def _scripts_and_schedules(wire: Wire) -> Iterator[str]:
    yield from ask(wire, f"EVALSHA {sha1(SCRIPT).hexdigest()} 1 list-small")
    yield from ask(wire, "FCALL length 1 list-small")
    for key in ("later-jobs", "mail"):
        yield from ask(wire, f"XCFGGET {key}")
        yield from ask(wire, f"XSCHEDULE LIST {key}")
    yield from ask(wire, "XRANGE mail - +")
    yield from ask(wire, "XLEN later-jobs")
    twin = "XADD later-jobs * once order-1"
    yield from ask(wire, twin, "the waiting entry of order-1")
    yield from ask(wire, "XLEN later-jobs", "XLEN after it")
    schedules = wire.call("XCRON", "LIST", "cron-jobs")
    yield f"cron = {[row[:8] + row[10:] for row in schedules]}"  # without the next time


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
