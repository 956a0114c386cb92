"""Generated workers that know only Redis's commands, on a fake clock.

Each activity is a generator that yields how many milliseconds it sleeps.
"""

from __future__ import annotations

import random
from collections import Counter, deque
from dataclasses import dataclass, replace
from heapq import heappop, heappush
from itertools import count

from .jobs import TIMEOUT_MS, Jobs, numbers

JOBS = 30  # In each stream.
_HEAD_START = 20
POLL_MS = 2000
_LOOP_MS = 20_000  # Of the recovery loop and the janitor.
_END_MS = 10**8


@dataclass(frozen=True)
class Library:
    keys: str
    batch: int  # 0 sends no COUNT.
    prefetch: int  # It reads on until it holds so many more jobs than it has threads.
    threads: int
    connections: str
    recovery: str
    min_idle_ms: int
    settling: str
    has_janitor: bool
    job_max_ms: int
    # Habits that are healthy on Redis, and that the default settings do not fit.
    long_job_ms: int = 0  # Of every tenth job.
    sorts: bool = False  # It runs a batch in an order of its own.
    acks_late: bool = False  # Only when it has nothing left to run.

    @classmethod
    def generate(cls, dice):
        keys, job_max_ms = dice.choice(["s", "st"]), dice.choice([5000, TIMEOUT_MS - 1])
        return cls(
            keys=keys,
            batch=dice.choice([0, 1, 3, 10]),
            prefetch=dice.choice([0, 2, 20]),
            threads=dice.choice([1, 1, 2, 5]),
            connections=dice.choice(["one", "pool", "one for each command"]),
            recovery=dice.choice(["", "", "XAUTOCLAIM", "XPENDING", "XPENDING IDLE"]),
            # A healthy worker does not take over jobs that others have prefetched.
            min_idle_ms=JOBS * len(keys) * job_max_ms,
            settling=dice.choice(["XACK {} g {}", "XACKDEL {} g IDS 1 {}"]),
            has_janitor=dice.random() < 0.5,
            job_max_ms=job_max_ms,
        )

    def with_habits(self, dice):
        long_job_ms = dice.choice([0, 45_000, 200_000])
        return replace(
            self,
            long_job_ms=long_job_ms,
            sorts=dice.random() < 0.5,
            acks_late=dice.random() < 0.5,
            min_idle_ms=self.min_idle_ms + JOBS // 10 * len(self.keys) * long_job_ms,
        )


class Fleet(Jobs):
    """Three workers of one library, and a producer that has a head start."""

    def __init__(self, seed, mode, *, habits=False, **traits):
        self.dice = random.Random(seed)
        self.library = Library.generate(self.dice)
        if habits:
            self.library = self.library.with_habits(self.dice)
        self.library = replace(self.library, **traits)
        super().__init__(0, self.library.keys)
        self._seed, self._rounds = seed, 0
        self.deliveries, self.done = Counter(), set()
        self._sleeping, self._order = [], count()
        for key in self.library.keys:
            self.send(f"XGROUP CONFIG SET {key} g mode {mode}")
            if self.library.has_janitor:
                self.start(self._trim(key))
        self.enqueue()
        self.workers = [Worker(self, name) for name in "abc"]

    def enqueue(self):
        """Begin a round of the same jobs."""
        added = range(self._rounds * JOBS + 1, (self._rounds + 1) * JOBS + 1)
        self._rounds += 1
        for key in self.library.keys:
            for number in added[:_HEAD_START]:
                self.send(f"XADD {key} {number} n {number}")
            self.start(self._produce(key, added[_HEAD_START:]))

    def dice_of(self, key, number):
        """The same in every round, whoever gets the job."""
        return random.Random(f"{self._seed} {key} {number % JOBS}")

    def duration_ms(self, job):
        key, (number,) = job[0], numbers([job[1:]])
        if self.library.long_job_ms and not number % 10:
            return self.library.long_job_ms
        longest_ms = self.library.job_max_ms
        return min(
            self.dice_of(key, number).randint(1, longest_ms * 5 // 4), longest_ms
        )

    def take_advice(self):
        """Return the modes that were advised."""
        advised = {key: self.advice(key).settings for key in self.library.keys}
        for key, settings in advised.items():
            words = " ".join(f'{name} "{value}"' for name, value in settings.items())
            self.send(f"XGROUP CONFIG SET {key} g {words}")
        return {settings["mode"] for settings in advised.values()}

    def start(self, activity, after_ms=0):
        heappush(self._sleeping, (self.now_ms + after_ms, next(self._order), activity))

    def run_until(self, holds):
        while not holds():
            due_ms, _, activity = heappop(self._sleeping)
            assert due_ms < _END_MS
            self.at(due_ms)
            if (sleep_ms := next(activity, None)) is not None:
                self.start(activity, sleep_ms)

    def run_to(self, ms):
        self.run_until(lambda: self._sleeping[0][0] > ms)
        self.at(ms)

    def finish(self):
        jobs = self._rounds * JOBS * len(self.library.keys)
        self.run_until(lambda: len(self.done) == jobs)

    def _produce(self, key, added):
        for number in added:
            yield self.dice_of(key, -number).randrange(self.library.job_max_ms)
            self.send(f"XADD {key} {number} n {number}")

    def _trim(self, key):
        while True:
            yield _LOOP_MS
            if oldest := self.show(f"XPENDING {key} g")[1]:
                self.send(f"XTRIM {key} MINID {oldest}")


class Worker:
    def __init__(self, fleet, name):
        self._fleet, self._library, self.name = fleet, fleet.library, name
        size = {"one": 1, "pool": 3}.get(self._library.connections, 0)
        self.pool = [fleet.driver.connect() for _ in range(size)]
        self._buffer, self._running, self._unacked = deque(), [], []
        self._is_stopped = False
        self.acked = 0
        fleet.start(self._recover())
        fleet.start(self._poll())

    @property
    def held(self):
        return [*self._unacked, *self._running, *self._buffer]

    def hang(self):
        self._is_stopped = True

    def kill(self):
        self.hang()
        for client in self.pool:
            self._close(client)

    def _close(self, client):
        driver = self._fleet.driver
        driver.keyspace.detach(client.id, driver.now_ms)

    def _call(self, line):
        fleet = self._fleet
        client = fleet.dice.choice(self.pool or [fleet.driver.connect()])
        reply = fleet.show(line, client=client)
        if not self.pool:
            self._close(client)
        return reply

    def _poll(self):
        library = self._library
        options = f"COUNT {library.batch}" if library.batch else ""
        streams = " ".join(library.keys + ">" * len(library.keys))
        read = f"XREADGROUP GROUP g {self.name} {options} STREAMS {streams}"
        while not self._is_stopped:
            has_room = len(self.held) < library.threads + library.prefetch
            reply = self._call(read) if has_room else None
            for key, entries in reply or ():
                self._receive(key, entries)
            yield 1 if reply else POLL_MS

    def _recover(self):
        while self._library.recovery and not self._is_stopped:
            for key in self._library.keys:
                self._receive(key, self._take_over(key))
            yield _LOOP_MS

    def _take_over(self, key):
        recovery, idle_ms = self._library.recovery, self._library.min_idle_ms
        claim = f"{key} g {self.name} {idle_ms}"
        if recovery == "XAUTOCLAIM":
            return self._call(f"XAUTOCLAIM {claim} 0")[1]
        only_idle = f"IDLE {idle_ms}" if recovery == "XPENDING IDLE" else ""
        rows = self._call(f"XPENDING {key} g {only_idle} - + 100")
        ids = " ".join(row[0] for row in rows if row[2] >= idle_ms)
        return self._call(f"XCLAIM {claim} {ids}") if ids else []

    def _receive(self, key, entries):
        received = [(key, id_) for id_, _ in entries]
        self._fleet.deliveries.update(received)
        if self._library.sorts:
            received.sort(key=self._fleet.duration_ms)
        self._buffer += received
        self._begin_jobs()

    def _begin_jobs(self):
        while self._buffer and len(self._running) < self._library.threads:
            self._running.append(job := self._buffer.popleft())
            self._fleet.start(self._run(job))

    def _run(self, job):
        yield self._fleet.duration_ms(job)
        if self._is_stopped:
            return
        self._running.remove(job)
        self._unacked.append(job)
        if not (self._library.acks_late and (self._running or self._buffer)):
            self._ack()
        self._begin_jobs()

    def _ack(self):
        for job in self._unacked:
            self._call(self._library.settling.format(*job))
        self._fleet.done.update(self._unacked)
        self.acked += len(self._unacked)
        self._unacked.clear()
