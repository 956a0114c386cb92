"""Job queues outside streams: every answered push is received, or is still there."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from hashlib import sha1
from typing import Any, NamedTuple
from zlib import crc32

WAIT_S = 0.2
_POLL_S = 0.02

# Each script writes to several keys, which agree only if all of its writes are there.
_ENQUEUE = """
redis.call('RPUSH', 'kill:waiting', ARGV[1])
redis.call('HINCRBY', 'kill:copies', ARGV[1], 1)
return redis.call('INCR', 'kill:enqueued')
"""
_START = """
local job = redis.call('LPOP', 'kill:waiting')
if job then redis.call('ZINCRBY', 'kill:started', 1, job) end
return job
"""


class Queue(NamedTuple):
    """One way to pass jobs on. Each function gets a client of redis-py."""

    push: Callable[[Any, bytes], object]
    take: Callable[[Any], Sequence[bytes]]  # What the worker received.
    left: Callable[[Any], Iterable[bytes]]  # What is still on the server.
    workers: int = 2


def _listed(*keys: str) -> Callable[[Any], Sequence[bytes]]:
    return lambda client: [job for key in keys for job in client.lrange(key, 0, -1)]


def _pop(client: Any) -> Sequence[bytes]:
    return (client.brpop(["kill:none", "kill:popped"], WAIT_S) or ())[1:]


def _pop_several(client: Any) -> Sequence[bytes]:
    reply = client.blmpop(WAIT_S, 1, "kill:several", direction="LEFT", count=3)
    return reply[1] if reply else ()


def _pop_lowest(client: Any) -> Sequence[bytes]:
    return (client.bzpopmin("kill:ranked", WAIT_S) or ())[1:2]


def _move(client: Any) -> Sequence[bytes]:
    job = client.blmove("kill:moved", "kill:active", WAIT_S)
    return [job] if job else ()


def _move_member(client: Any) -> Sequence[bytes]:
    job = client.srandmember("kill:offered")
    if job is None:
        return _rest(client)
    client.smove("kill:offered", "kill:taken", job)
    return ()  # So the job has to be in one of the sets.


def _rest(client: Any) -> Sequence[bytes]:
    client.blpop("kill:none", _POLL_S)
    return ()


def _call_in_transaction(client: Any, script: str, *arguments: bytes) -> Any:
    """No client can load a script again here, so a new primary has to know it."""
    digest = sha1(script.encode()).hexdigest()
    return client.pipeline().evalsha(digest, 0, *arguments).execute()[0]


def _start(client: Any) -> Sequence[bytes]:
    job = _call_in_transaction(client, _START)
    return [job] if job else _rest(client)


QUEUES = (
    Queue(
        lambda client, job: client.lpush("kill:popped", job),
        _pop,
        _listed("kill:popped"),
    ),
    Queue(
        lambda client, job: client.rpush("kill:several", job),
        _pop_several,
        _listed("kill:several"),
    ),
    Queue(
        lambda client, job: client.zadd("kill:ranked", {job: crc32(job)}),
        _pop_lowest,
        lambda client: client.zrange("kill:ranked", 0, -1),
    ),
    Queue(
        lambda client, job: client.rpush("kill:moved", job),
        _move,
        _listed("kill:moved", "kill:active"),
        workers=1,
    ),
    Queue(
        lambda client, job: client.sadd("kill:offered", job),
        _move_member,
        lambda client: client.sunion("kill:offered", "kill:taken"),
        workers=1,
    ),
    Queue(
        lambda client, job: _call_in_transaction(client, _ENQUEUE, job),
        _start,
        lambda client: client.hkeys("kill:copies"),
        workers=1,
    ),
)


def load_scripts(client: Any) -> None:
    for script in (_ENQUEUE, _START):
        client.script_load(script)


def half_done_scripts(client: Any) -> Iterator[str]:
    """One line for each disagreement between the keys that the scripts write."""
    copies = {job: int(n) for job, n in client.hgetall("kill:copies").items()}
    queued = Counter(client.lrange("kill:waiting", 0, -1))
    queued.update(dict(client.zrange("kill:started", 0, -1, withscores=True)))
    for job in sorted({*copies, *queued}):
        if copies.get(job, 0) != queued[job]:
            yield f"{job.decode()}: only a part of a script's writes is there"
    if int(client.get("kill:enqueued") or 0) != sum(copies.values()):
        yield "the scripts' counter differs from their jobs"


@dataclass(slots=True)
class Jobs:
    """What clients noted of these queues. Every job is unique."""

    sent: set[bytes] = field(default_factory=set)
    answered: set[bytes] = field(default_factory=set)
    received: Counter[bytes] = field(default_factory=Counter)

    def merge(self, other: Jobs) -> None:
        self.sent |= other.sent
        self.answered |= other.answered
        self.received += other.received

    def violations(self, left: Sequence[bytes]) -> Iterator[str]:
        known = {*self.received, *left}
        for job in sorted(self.answered - known):
            yield f"{job.decode()}: its push was answered and it is gone"
        for job in sorted(known - self.sent):
            yield f"{job.decode()} came and nobody pushed it"

    def lines(self) -> list[str]:
        again = self.received.total() - len(self.received)
        return [
            f"pushes answered          {len(self.answered)}",
            f"jobs received            {len(self.received)}",
            f"  and received again     {again}",
        ]
