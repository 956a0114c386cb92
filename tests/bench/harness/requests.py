"""Commands as benchmarks send them, and the script that stands for a framework's."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from hashlib import sha1
from itertools import islice

from tests.support.wire import Wire

Command = Sequence[str | int | bytes]

_AT_ONCE = 1000  # commands in one write

# A job is stored, enqueued, taken and finished: seven writes and three reads.
SCRIPT = """
local job = KEYS[1] .. ':' .. redis.call('INCR', KEYS[1])
redis.call('HSET', job, 'name', 'mail', 'data', ARGV[1], 'attempts', 0)
redis.call('LPUSH', KEYS[2], job)
if redis.call('HEXISTS', KEYS[1] .. ':meta', 'paused') == 1 then return false end
local taken = redis.call('RPOP', KEYS[2])
redis.call('ZADD', KEYS[3], 1700000000000, taken)
local data = redis.call('HGET', taken, 'data')
redis.call('ZREM', KEYS[3], taken)
redis.call('DEL', taken)
return {#data, redis.call('LLEN', KEYS[2])}
"""
LOAD_SCRIPT: Command = ("SCRIPT", "LOAD", SCRIPT)
DIGEST = sha1(SCRIPT.encode(), usedforsecurity=False).hexdigest()
VALUE = "x" * 200
# A job's hash: 8 fields, whose names and values have 260 bytes.
JOB: Command = (
    *(
        "name",
        "send-mail",
        "data",
        "d" * 111,
        "opts",
        "o" * 44,
        "timestamp",
        17 * 10**11,
    ),
    *("delay", 0, "priority", 0, "processedOn", 17 * 10**11, "finishedOn", 17 * 10**11),
)
RUN_SCRIPT: Command = ("EVALSHA", DIGEST, 3, "id", "wait", "active", VALUE)


def packed(*words: str | int | bytes) -> bytes:
    parts = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    bulks = b"".join(b"$%d\r\n%b\r\n" % (len(part), part) for part in parts)
    return b"*%d\r\n%b" % (len(parts), bulks)


def call_all(wire: Wire, commands: Iterable[Command], at_once: int = _AT_ONCE) -> None:
    """Pipelined, some at a time."""
    left = iter(commands)
    while some := list(islice(left, at_once)):
        wire.call_many(some)
