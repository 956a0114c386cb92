"""Data of every kind, for a server that is about to grow, and how to read it back."""

from __future__ import annotations

from hashlib import sha1

from felixresp.shard_map import ShardMap, even_shards, key_slot
from tests.shards.nodes import key_in
from tests.support.wire import Wire, named

TAGS = [key_in(shard, 8, "t") for shard in range(8)]  # One for each eighth.
SCRIPT = "return 'loaded'"
LIBRARY = "#!lua name=kept\nredis.register_function('one', function() return 1 end)"
_LATER_MS = 4_102_444_800_000  # The year 2100.
_READS = {
    b"string": ("GET",),
    b"hash": ("HGETALL",),
    b"list": ("LRANGE", 0, -1),
    b"set": ("SMEMBERS",),
    b"zset": ("ZRANGE", 0, -1, "WITHSCORES"),
}


def fill(port, *, durable_claims=False):
    """Each eighth of the slots, and each of the databases 1 to 15, gets its own."""
    with Wire(port) as wire:
        wire.call_many([("SCRIPT", "LOAD", SCRIPT), ("FUNCTION", "LOAD", LIBRARY)])
        for tag in TAGS:
            wire.call_many([*_collections(f"{{{tag}}}"), *_queue(f"{{{tag}}}jobs")])
            claims = "durable-claims", "yes" if durable_claims else "no"
            wire.call("XGROUP", "CONFIG", "SET", f"{{{tag}}}jobs", "g", *claims)
        for db in range(1, 16):
            wire.call_many([("SELECT", db), ("SET", "a", db), ("RPUSH", "b", db, "x")])


def _collections(tag):
    many = [word for number in range(600) for word in (number, number)]
    return [
        ("SET", f"{tag}text", tag, "PXAT", _LATER_MS),
        ("HSET", f"{tag}hash", "a", tag),
        ("HSET", f"{tag}large hash", *many),
        ("RPUSH", f"{tag}list", *(f"{tag}{number:0100}" for number in range(600))),
        ("SADD", f"{tag}set", tag, "b"),
        ("ZADD", f"{tag}zset", *many),
    ]


def _queue(key):
    """With a dead letter, a claim, a new entry, one for later, and cron."""
    return [
        ("XGROUP", "CREATE", key, "g", 0, "MKSTREAM"),
        ("XGROUP", "CONFIG", "SET", key, "g", "visibility-timeout-ms", 3_600_000),
        ("XCFGSET", key, "DUE-FIELD", "due"),
        *(("XADD", key, f"{number}-0", "job", key) for number in (1, 2, 3)),
        ("XREADGROUP", "GROUP", "g", "alice", "COUNT", 2, "STREAMS", key, ">"),
        ("XNACK", key, "g", "FATAL", "IDS", 1, "1-0"),
        ("XADD", key, "*", "job", "later", "due", _LATER_MS),
        ("XCRON", "SET", key, "leap day", "0 0 29 2 *", "FIELDS", "job", "cron"),
    ]


def read(port):
    """What ``fill`` has written, by database and key, at a plain port."""
    found = {}
    with Wire(port) as wire:
        for db in range(16):
            wire.call("SELECT", db)
            for key in wire.call("KEYS", "*" if db else "{t*"):
                found[db, key] = wire.call("PEXPIRETIME", key), _read_key(wire, key)
    return found


def _read_key(wire, key):
    kind = wire.call("TYPE", key)
    if kind == b"stream":
        claims = wire.call("XPENDING", key, "g", "-", "+", 10)
        return (
            wire.call("XRANGE", key, "-", "+"),
            [(id_, holder, count) for id_, holder, _, count in claims],
            wire.call("XDLQ", "LEN", key, "g"),
            wire.call("XSCHEDULE", "LEN", key),
            [named(job)["name"] for job in wire.call("XCRON", "LIST", key)],
        )
    command, *words = _READS[kind]
    reply = wire.call(command, key, *words)
    return sorted(reply) if kind in (b"hash", b"set") else reply


def has_scripts(port):
    with Wire(port) as wire:
        digest = sha1(SCRIPT.encode()).hexdigest()
        replies = wire.call_many([("EVALSHA", digest, 0), ("FCALL", "one", 0)])
    return replies == [b"loaded", 1]


def misplaced(ports):
    """What the shards, whose owners listen at these ports, have of each other's."""
    shard_map, found = ShardMap(even_shards(len(ports))), []
    for id_, port in enumerate(ports):
        with Wire(port) as wire:
            keys = [(0, key) for key in wire.call("KEYS", "*")]
            lines = wire.call("INFO", "keyspace").split()
        databases = [int(row[2:].split(b":")[0]) for row in lines if row[:2] == b"db"]
        keys += [(db, b"") for db in databases if db]
        found += [(id_, *at) for at in keys if shard_map.slot_ids[key_slot(*at)] != id_]
    return found
