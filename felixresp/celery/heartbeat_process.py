"""The program that sends a worker's heartbeats, and retries its failed acks and nacks.

It is a process, so that a task may hold the GIL or block gevent. heartbeat.py starts
it, and writes pickled calls of Sender's methods to its standard input. It imports
nothing of this package, and so not Celery.
"""

from __future__ import annotations

import math
import os
import pickle
import signal
import sys
import threading
import time
from collections import deque
from contextlib import suppress
from pathlib import Path
from typing import IO, Any, NamedTuple

import redis

from felixresp.client.round_trips import Command, run_trips
from felixresp.job_format import GROUP
from felixresp.worker.client import is_transient
from felixresp.worker.lost_polls import give_back_unknown

FLUSH_S = 60  # How long acks are retried after the worker has ended.
_GIVE_BACK_S = 2  # The same for silent nacks, whose claims would expire anyway.
RETRY_S = 0.25
_INTERVAL_S = 1.0
_LINGER_S = 10  # A connection without claims stays open for the next ones.
_SETTLE_MAX = 100  # The most acks and nacks that are sent between two heartbeats.
_NO_ENTRY = f"{2**63}-0"
# After a failover, the new primary keeps a claim for up to 15 s without a heartbeat. So
# the heartbeats must give up on a silent old primary well before that.
_TIMEOUTS: dict[str, Any] = {"socket_timeout": 5, "socket_connect_timeout": 2}


class _Unsettled(NamedTuple):
    """An ack or nack that no server has taken yet."""

    entry_id: str
    command: Command
    is_silent: bool  # A nack that only gives the task back.


def heartbeat_command(
    key: str, consumer: str, timeout_s: float, *entry_ids: str
) -> Command:
    """Return the command that extends these claims.

    Without IDs it only tells the server that the consumer sends heartbeats.
    """
    ids = entry_ids or (_NO_ENTRY,)
    command: Command = ("XEXTEND", key, GROUP, int(timeout_s * 1000))
    command += ("IDS", len(ids), *ids, "CONSUMER", consumer, "HEARTBEAT")
    return command


class Sender:
    """Sends the heartbeats and the postponed acks of one worker.

    Each queue has a thread, so that a shard that is away delays no other.
    """

    def __init__(self, worker_pid: int) -> None:
        self._worker_stat = Path(f"/proc/{worker_pid}/stat")
        self._lock = threading.Lock()
        self._queues: dict[tuple[str, str], _Queue] = {}
        self._servers: list[dict[str, Any]] = []
        self._timeout_s = self._hold_max_s = 0.0
        self._hung_at = self._ended_at = math.inf

    def serve(self, calls: IO[bytes]) -> None:
        # These errors mean that the worker has died.
        with calls, suppress(EOFError, pickle.UnpicklingError):
            while call := pickle.load(calls):
                self.run(call)
        self.flush()

    def run(self, call: tuple[Any, ...]) -> None:
        method, *args = call
        with self._lock:
            getattr(self, method)(*args)

    def configure(
        self, servers: list[dict[str, Any]], timeout_s: float, hold_max_s: float
    ) -> None:
        self._servers = servers
        self._timeout_s = timeout_s
        self._hold_max_s = hold_max_s

    def expect(self, within_s: float) -> None:
        self._hung_at = time.monotonic() + within_s

    def hold(self, key: str, consumer: str, entry_id: str) -> None:
        self._queue(key, consumer).held_since[entry_id] = time.monotonic()

    def release(self, key: str, consumer: str, entry_id: str) -> None:
        if queue := self._queues.get((key, consumer)):
            queue.held_since.pop(entry_id, None)

    def settle(
        self, key: str, consumer: str, entry_id: str, command: Command, is_silent: bool
    ) -> None:
        queue = self._queue(key, consumer)
        queue.unsettled.append(_Unsettled(entry_id, command, is_silent))
        queue.wakeup.set()

    def retire(self, key: str, consumer: str) -> None:
        queue = self._queue(key, consumer)
        queue.may_have_lost_poll = True
        queue.wakeup.set()

    def flush(self) -> None:
        """Note that the worker has ended, and wait for its remaining acks and nacks."""
        self._ended_at = min(self._ended_at, time.monotonic())
        while not all(map(self._is_flushed, list(self._queues.values()))):
            time.sleep(0.01)

    def _is_flushed(self, queue: _Queue) -> bool:
        """Tell whether the worker has ended, and the queue's acks are sent or late."""
        waits_s = [
            _GIVE_BACK_S if one.is_silent else FLUSH_S for one in queue.unsettled.copy()
        ]
        return time.monotonic() >= self._ended_at + max(waits_s, default=0)

    def _queue(self, key: str, consumer: str) -> _Queue:
        queue = self._queues.get((key, consumer))
        if queue is None:
            queue = self._queues[key, consumer] = _Queue(key, consumer, self._servers)
            threading.Thread(target=self._send_loop, args=(queue,), daemon=True).start()
        return queue

    def _send_loop(self, queue: _Queue) -> None:
        """Send one queue's heartbeats and acks, until it is idle or the worker ends."""
        pause_s = interval_s = min(_INTERVAL_S, self._timeout_s / 4)
        used_at = time.monotonic()
        while not self._is_flushed(queue):
            queue.wakeup.wait(pause_s)
            queue.wakeup.clear()
            now = time.monotonic()

            with self._lock:
                oldest = now - self._hold_max_s
                ids = [id_ for id_, at in queue.held_since.items() if at > oldest]
                ids += [one.entry_id for one in queue.unsettled]
                # Read this with the IDs: once it is set, no further task is held.
                may_have_lost_poll = queue.may_have_lost_poll
                if ids or may_have_lost_poll:
                    used_at = now
                elif now > used_at + _LINGER_S:
                    del self._queues[queue.key, queue.consumer]
                    break

            if (ids or may_have_lost_poll) and not self._is_worker_frozen():
                is_sent = queue.send(
                    ids, self._timeout_s, gives_back=may_have_lost_poll
                )
                pause_s = interval_s if is_sent else RETRY_S
        queue.disconnect()

    def _is_worker_frozen(self) -> bool:
        """Tell whether the worker hangs or has had SIGSTOP.

        A frozen container or machine needs no check, since it stops this process too.
        """
        if time.monotonic() > self._hung_at:
            return True
        try:
            state = self._worker_stat.read_bytes().rpartition(b")")[2].split()[0]
        except OSError, IndexError:
            return False
        return state == b"T"


class _Queue:
    """One consumer's claims in one stream, and the connection that keeps them."""

    def __init__(self, key: str, consumer: str, servers: list[dict[str, Any]]) -> None:
        self.key = key
        self.consumer = consumer
        self.held_since: dict[str, float] = {}  # By entry ID.
        self.unsettled: deque[_Unsettled] = deque()
        self.may_have_lost_poll = False
        self.wakeup = threading.Event()
        self._servers = deque(servers)
        self._connection: Any = None

    def send(self, ids: list[str], timeout_s: float, *, gives_back: bool) -> bool:
        """Send a heartbeat, then the waiting acks and nacks.

        With ``gives_back``, nack the consumer's tasks that are not in ``ids``. Return
        False if the server is unavailable.
        """
        try:
            self._heartbeat(ids, timeout_s)
            if gives_back:
                self._give_back_all_but(ids)
            for _ in range(min(len(self.unsettled), _SETTLE_MAX)):
                reply = self._call(self.unsettled[0].command)
                if isinstance(reply, Exception) and is_transient(reply):
                    return False
                self.unsettled.popleft()
        except redis.RedisError, OSError:
            self.disconnect()
            self._servers.rotate(-1)
            return False

        if self.unsettled:
            self.wakeup.set()
        return True

    def _heartbeat(self, ids: list[str], timeout_s: float) -> None:
        reply = self._call(heartbeat_command(self.key, self.consumer, timeout_s, *ids))
        if isinstance(reply, Exception):
            # XEXTEND was refused, as by an ACL rule. So send a read that finds nothing,
            # after which the consumer's claims last as long as this connection.
            self._call(
                (
                    "XREADGROUP",
                    "GROUP",
                    GROUP,
                    self.consumer,
                    "STREAMS",
                    self.key,
                    _NO_ENTRY,
                )
            )

    def _give_back_all_but(self, ids: list[str]) -> None:
        held = set(ids)
        trips = give_back_unknown(
            self.key, GROUP, self.consumer, is_known=lambda id_: id_.decode() in held
        )
        run_trips(trips, lambda commands: list(map(self._call, commands)))
        self.may_have_lost_poll = False

    def _call(self, command: Command) -> Any:
        """Send a command, and return its reply.

        An error reply is returned, unless another server may do better.
        """
        if self._connection is None:
            pool = redis.ConnectionPool(**self._servers[0] | _TIMEOUTS)
            self._connection = pool.make_connection()

        self._connection.send_command(*command, check_health=False)
        try:
            return self._connection.read_response()
        except redis.ResponseError as error:
            if is_transient(error) and len(self._servers) > 1:
                raise
            return error

    def disconnect(self) -> None:
        if self._connection is not None:
            self._connection.disconnect()
            self._connection = None


def main() -> None:
    # Ignore these signals: they may be sent to the whole process group, and a worker
    # that is finishing its tasks still needs heartbeats.
    for name in ("SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP", "SIGUSR1", "SIGUSR2"):
        if hasattr(signal, name):
            signal.signal(getattr(signal, name), signal.SIG_IGN)

    worker_pid = os.getppid()
    sender = Sender(worker_pid)

    def end_with_worker() -> None:
        """Exit once the worker has ended.

        The end of the input does not always show that: a process that the worker has
        forked may keep the pipe open.
        """
        while os.getppid() == worker_pid:
            time.sleep(RETRY_S)
        sender.flush()
        os._exit(0)

    threading.Thread(target=end_with_worker, daemon=True).start()
    sender.serve(sys.stdin.buffer)


if __name__ == "__main__":
    main()
