"""Keyed jobs passed on with XACKADD, and unique entries, by workers that often fail."""

from __future__ import annotations

import random
import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import count
from typing import Any

Call = Callable[..., Any]  # Sends a request until a server answers it.

# The groups of the stream ``steps``, with their key-max-in-flight. Each passes its jobs
# on to the stream of its own name.
LIMITS = {"strict": 1, "wide": 3}
_KEYS = 12


@dataclass
class Pipeline:
    """What clients were told, and what the streams hold at the end."""

    jobs: dict[bytes, int] = field(default_factory=dict)  # By ID in ``steps``.
    pending: list[tuple[str, list[bytes]]] = field(default_factory=list)  # Samples.
    passed: dict[str, list[int]] = field(default_factory=dict)
    # When each unique entry was last asked for, and last received.
    asked: dict[bytes, int] = field(default_factory=dict)
    received: dict[bytes, int] = field(default_factory=dict)
    unread: dict[int, set[bytes]] = field(default_factory=lambda: defaultdict(set))
    ticks: Iterator[int] = field(default_factory=count)

    def prepare(self, call: Call) -> None:
        for group, limit in LIMITS.items():
            call("XGROUP", "CREATE", "steps", group, 0, "MKSTREAM")
            own = "key-field", "key", "key-max-in-flight", limit, "backoff", "fixed 5"
            call("XGROUP", "CONFIG", "SET", "steps", group, *own)
        own = "priority-field", "rank", "durable-claims", "yes"
        call("XGROUP", "CONFIG", "SET", "steps", "wide", *own)
        call("XCFGSET", "steps", "RETENTION", "QUEUE")
        for stream in ("once", "unread"):
            call("XGROUP", "CREATE", stream, "g", 0, "MKSTREAM")
            call("XCFGSET", stream, "UNIQUE-FIELD", "value", "RETENTION", "QUEUE")

    def produce(self, call: Call, seed: int, done: threading.Event) -> None:
        chance = random.Random(seed)
        for job in count():
            if done.wait(0.02):
                return
            fields = "job", job, "key", job % _KEYS, "rank", chance.randrange(3)
            self.jobs[call("XADD", "steps", "IDMP", "p", job, "*", *fields)] = job
            tick = next(self.ticks)
            self.asked[call("XADD", "once", "*", "value", chance.randrange(2))] = tick
            value = chance.randrange(job // 4 + 1)
            self.unread[value].add(call("XADD", "unread", "*", "value", value))

    def work(self, call: Call, seed: int, done: threading.Event) -> None:
        chance = random.Random(seed)
        while not done.wait(0.02):
            for group in LIMITS:
                self._step(call, group, f"w{seed}", chance)
            for id_, _ in _poll(call, "once", "g", f"w{seed}"):
                self.received[id_] = next(self.ticks)
                call("XACK", "once", "g", id_)

    def _step(self, call: Call, group: str, name: str, chance: random.Random) -> None:
        entries = _poll(call, "steps", group, name)
        if entries:
            rows = call("XPENDING", "steps", group, "-", "+", 1000)
            self.pending.append((group, [row[0] for row in rows]))
        chance.shuffle(entries)
        for id_, fields in entries:
            fate = chance.random()
            if fate < 0.1:
                call("XNACK", "steps", group, "FAIL", "IDS", 1, id_)
            elif fate > 0.11:  # Else the claim expires.
                call("XACKADD", "steps", group, id_, group, *fields)

    def is_drained(self, call: Call) -> bool:
        """Retention QUEUE keeps an entry until all groups have finished it."""
        return not (call("XLEN", "steps") or call("XLEN", "once"))

    def collect(self, call: Call) -> None:
        for group in LIMITS:
            entries = call("XRANGE", group, "-", "+")
            self.passed[group] = [int(fields[1]) for _, fields in entries]

    def violations(self) -> Iterator[str]:
        added = set(self.jobs.values())
        for group, passed in self.passed.items():
            came = Counter(passed)
            for job in sorted(added | came.keys()):
                if came[job] != (job in added):
                    yield f"{group} passed job {job} on {came[job]} times"
        last: dict[int, int] = {}
        for job in self.passed.get("strict", ()):
            if job < last.get(job % _KEYS, 0):
                yield f"job {job} came after job {last[job % _KEYS]} of its key"
            last[job % _KEYS] = job
        for group, ids in self.pending:
            for key, claims in Counter(self.jobs[id_] % _KEYS for id_ in ids).items():
                if claims > LIMITS[group]:
                    yield f"key {key} had {claims} claims in {group}"
        for id_, tick in self.asked.items():
            if self.received.get(id_, -1) < tick:
                yield f"{id_!r} absorbed a job, and did not run afterwards"
        for value, known in self.unread.items():
            if len(known) > 1:
                yield f"value {value} waits {len(known)} times"


def _poll(call: Call, stream: str, group: str, name: str) -> list[Any]:
    reply = call("XREADGROUP", "GROUP", group, name, "COUNT", 9, "STREAMS", stream, ">")
    return reply[0][1] if reply else []
