"""Producers and workers that load a server, and record each reply.

They run in threads of this process, so that all notes bear one clock. Their client is
redis-py as it is: it connects again by itself, and sends again what got no answer.
"""

from __future__ import annotations

import math
import random
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from itertools import cycle
from types import TracebackType
from typing import Any, NamedTuple, Self

import redis
from redis.backoff import ExponentialWithJitterBackoff
from redis.exceptions import RedisError
from redis.retry import Retry

from tests.crash.history import Ack, Event, Final, History, Poll
from tests.crash.jobs import QUEUES, Queue, half_done_scripts, load_scripts
from tests.support.wire import REPLY_TIMEOUT_S, entry_ids

STREAM, GROUP = "kill:stream", "kill:group"
COUNT = 10
BLOCK_MS = 200
ABANDONED = 0.05  # of what a worker receives: not acked, comes back by lapse
RETRIES = 240  # Two minutes: they outlast the start of a server on a busy machine.
PROGRESS_TIMEOUT_S = 60.0
# Producers slow down when the clients are so many answers past the last wait.
# Tests set it, to save CPU while a server starts.
LEAD_MAX = math.inf
_SLOW_TURN_S = 0.05
_ERRORS_MAX = 20  # a client that meets more ends


class Broken(Exception):
    """The run cannot go on: no progress in a minute, or the group is gone."""


class Fault(NamedTuple):
    """A crash, a stop or an outage, which clients must survive."""

    name: str
    inject: Callable[[], object]
    claims_stand: bool


def retry_the_pools_check(pool: Any) -> None:
    """redis-py's pool checks a connection before a command, outside the retries. It
    gives up if the server closes two in a row, although nothing has been sent."""
    check = getattr(pool, "ensure_connection", None)  # Older releases never call it.

    def ensure_connection(connection: Any) -> None:
        try:
            check(connection)
        except redis.ConnectionError:
            connection.disconnect()  # The command connects again, with its retries.

    pool.ensure_connection = ensure_connection


class Client:
    """One connection, and how often it was made."""

    def __init__(self, port: int, retries: int = RETRIES) -> None:
        self.connections = 0
        backoff = ExponentialWithJitterBackoff(base=0.008, cap=0.512)
        self.redis: Any = redis.Redis(  # redis-py has no types here
            port=port,
            protocol=2,
            retry=Retry(backoff, retries),
            socket_timeout=REPLY_TIMEOUT_S,  # The default of 5 s measures the machine.
            redis_connect_func=self._connected,
        )
        retry_the_pools_check(self.redis.connection_pool)

    def _connected(self, connection: Any) -> None:
        connection.on_connect()
        self.connections += 1

    def call(self, *words: bytes | str | int) -> Any:
        return self.redis.execute_command(*words)


class Load:
    """Runs from the start of the ``with`` block until ``finish``."""

    def __init__(  # noqa: PLR0913
        self,
        ports: Sequence[int],
        producers: int = 4,
        workers: int = 4,
        seed: int = 0,
        retries: int = RETRIES,
        *,
        only_streams: bool = False,
        stream: str = STREAM,
        connect: Callable[[int, int], Client] = Client,
    ) -> None:
        self._stream, self._connect = stream, connect
        self._ports = ports
        self._queues = () if only_streams else QUEUES
        self._retries = retries
        self._producing, self._working = threading.Event(), threading.Event()
        self._answers = self._goal = 0
        self._progress = threading.Condition()
        self._histories: list[History] = []
        self._seed = seed
        self._producers = [
            self._thread(self._producer, self._producing, f"p{number}", port)
            for number, port in zip(range(producers), cycle(ports), strict=False)
        ]
        self._workers = [
            self._thread(self._worker, self._working, f"w{number}", port)
            for number, port in zip(range(workers), cycle(ports), strict=False)
        ]
        places = cycle(ports)
        for number, queue in enumerate(self._queues):
            pusher, taker = partial(self._pusher, queue), partial(self._taker, queue)
            self._producers.append(
                self._thread(pusher, self._producing, f"q{number}", next(places))
            )
            self._workers += [
                self._thread(taker, self._working, f"t{number}", next(places))
                for _ in range(queue.workers)
            ]

    def __enter__(self) -> Self:
        with self._connect(self._ports[0], RETRIES).redis as client:
            client.xgroup_create(self._stream, GROUP, "0", mkstream=True)
            if self._queues:
                load_scripts(client)
        self._producing.set()
        self._working.set()
        for thread in (*self._producers, *self._workers):
            thread.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._producing.clear()
        self._working.clear()
        if isinstance(error, Broken):
            msg = "; ".join([str(error), *self._history().errors[:5]])
            raise Broken(msg) from None

    def wait(self, answers: int) -> None:
        """Until the clients got so many more. Raises Broken."""
        self._goal = self._answers + answers
        self._wait_for(self._goal)

    def inject(self, faults: Sequence[Fault]) -> list[Event]:
        """One after the other, in any order. Raises Broken."""
        dice = random.Random(self._seed)
        events = []
        for fault in dice.sample(faults, len(faults)):
            self.wait(dice.randrange(1, 500))
            began_ns = time.monotonic_ns()
            fault.inject()
            times_ns = began_ns, time.monotonic_ns()
            events.append(Event(fault.name, *times_ns, fault.claims_stand))
        self.wait(100)
        return events

    def _wait_for(self, goal: int) -> None:
        with self._progress:
            met = self._progress.wait_for(
                lambda: self._answers >= goal, PROGRESS_TIMEOUT_S
            )
        if not met:
            msg = f"{goal - self._answers} answers are missing"
            raise Broken(msg)

    def stop_producing(self) -> None:
        self._producing.clear()

    def finish(self) -> History:
        """Nothing more is added, and the workers do what is left. Raises Broken."""
        self._producing.clear()
        for thread in self._producers:
            thread.join()
        with self._connect(self._ports[0], RETRIES).redis as client:
            while True:
                answers = self._answers
                group = _group(client, self._stream)
                if group["pending"] == 0 and group["lag"] == 0:
                    break
                self._wait_for(answers + 1)
        self._working.clear()
        for thread in self._workers:
            thread.join()
        return self._history()

    def _history(self) -> History:
        history = History()
        for own in self._histories:
            history.merge(own)
        return history

    def _thread(
        self,
        role: Callable[[Client, History, str], Callable[[], None]],
        going: threading.Event,
        name: str,
        port: int,
    ) -> threading.Thread:
        history = History()
        self._histories.append(history)

        def run() -> None:
            client = self._connect(port, self._retries)
            turn = role(client, history, name)
            with client.redis:
                while going.is_set() and len(history.errors) < _ERRORS_MAX:
                    is_ahead = self._answers > self._goal + LEAD_MAX
                    if is_ahead and going is self._producing:
                        time.sleep(_SLOW_TURN_S)
                    try:
                        turn()
                    except RedisError as error:
                        history.errors.append(
                            f"{name}: {type(error).__name__}: {error}"
                        )
            history.reconnects += client.connections - 1

        return threading.Thread(target=run, daemon=True)

    def _answered(self) -> None:
        with self._progress:
            self._answers += 1
            self._progress.notify_all()

    def _producer(
        self, client: Client, history: History, name: str
    ) -> Callable[[], None]:
        """Idempotent in both ways, or not, by turns."""

        def turn() -> None:
            payload = f"{name}-{len(history.sent)}".encode()
            ways = (), ("IDMPAUTO", name), ("IDMP", name, payload)
            way = ways[len(history.sent) % len(ways)]
            history.sent.add(payload)
            connections = client.connections
            try:
                entry_id = client.call(
                    "XADD", self._stream, *way, "*", "payload", payload
                )
            finally:
                if client.connections > max(connections, 1) and not way:
                    history.sent_again.add(payload)
            history.added[entry_id] = payload
            history.added_ns.append(time.monotonic_ns())
            self._answered()

        return turn

    def _pusher(
        self, queue: Queue, client: Client, history: History, name: str
    ) -> Callable[[], None]:
        def turn() -> None:
            job = f"{name}-{len(history.jobs.sent)}".encode()
            history.jobs.sent.add(job)
            queue.push(client.redis, job)
            history.jobs.answered.add(job)

        return turn

    def _taker(
        self, queue: Queue, client: Client, history: History, _name: str
    ) -> Callable[[], None]:
        return lambda: history.jobs.received.update(queue.take(client.redis))

    def _worker(
        self, client: Client, history: History, name: str
    ) -> Callable[[], None]:
        dice = random.Random(f"{self._seed} {name}")
        poll = ("XREADGROUP", "GROUP", GROUP, name, "COUNT", COUNT, "BLOCK", BLOCK_MS)

        def turn() -> None:
            began_ns = time.monotonic_ns()
            ids = entry_ids(client.call(*poll, "STREAMS", self._stream, ">"))
            history.polls.append(Poll(began_ns, time.monotonic_ns(), tuple(ids)))
            dice.shuffle(ids)
            for entry_id in ids:
                if dice.random() >= ABANDONED or not self._producing.is_set():
                    ack(entry_id)

        def ack(entry_id: bytes) -> None:
            answer = None
            try:
                answer = client.call("XACK", self._stream, GROUP, entry_id)
            finally:
                history.acks.append(Ack(entry_id, time.monotonic_ns(), answer))
            self._answered()

        return turn


def read_final(
    port: int,
    *,
    only_streams: bool = False,
    key: str = STREAM,
    connect: Callable[[int, int], Client] = Client,
) -> Final:
    """What the server has when all is done. Raises Broken."""
    with connect(port, RETRIES).redis as client:
        jobs, half_done = [], []
        if not only_streams:
            jobs = [job for queue in QUEUES for job in queue.left(client)]
            half_done = list(half_done_scripts(client))
        entries: dict[bytes, bytes] = {}
        start = "-"
        while page := client.xrange(key, start, "+", 1000):
            entries |= {entry_id: fields[b"payload"] for entry_id, fields in page}
            start = f"({page[-1][0].decode()}"
        group = _group(client, key)
        stream = client.xinfo_stream(key)
        returned = client.xreadgroup(GROUP, "last", {key: ">"}, 100)
    return Final(
        entries=entries,
        last_id=stream["last-generated-id"],
        last_delivered_id=group["last-delivered-id"],
        lag=group["lag"],
        pending=group["pending"],
        returned=tuple(entry_ids(returned)),
        jobs=jobs,
        half_done=half_done,
    )


def _group(client: Any, key: str) -> dict[str, Any]:
    try:
        (group,) = client.xinfo_groups(key)
    except redis.ResponseError, ValueError:
        msg = "the stream or its group is gone"
        raise Broken(msg) from None
    found: dict[str, Any] = group
    return found
