"""What a channel asks of the server: a queue is a stream with one group."""

from __future__ import annotations

import os
import socket
import threading
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from hiredis import pack_command
from kombu.transport.redis import PRIORITY_STEPS, Channel
from redis import ConnectionPool, RedisError, ResponseError

from felixresp.celery.entries import Claim, Entry
from felixresp.celery.heartbeat_process import heartbeat_command
from felixresp.celery.postponed import unless_shard_down
from felixresp.client.round_trips import Command
from felixresp.client.setting_values import group_settings_of
from felixresp.job_format import (
    CELERY_FOLLOW_MAX_MS,
    DUE_FIELD,
    GROUP,
    GROUP_LIMIT_MAX,
    is_task_stream,
    side_key,
)
from felixresp.worker.client import advised_error, is_full, is_transient

_SETTINGS = {
    "mode": "lease",
    "priority-field": "priority",
    # For consumers without heartbeats, such as those whose ACL rules deny XEXTEND.
    "claims-follow": "connection",
    "follow-max-ms": CELERY_FOLLOW_MAX_MS,
    "disconnect-grace-ms": 5000,
    # How long a claim lasts after the server's restart, unless a heartbeat arrives.
    "visibility-timeout-ms": 5000,
    "learn-visibility": "no",
    "max-attempts": 5,
    "max-in-flight": GROUP_LIMIT_MAX,  # The workers' prefetch is the limit.
}
_TASK_SETTINGS = {"durable-claims": "yes"}  # Queues of replies do not get these.
# An idle time that no entry reaches. XREADGROUP gets the option CLAIM only so that its
# reply has the delivery counts.
_NEVER_IDLE_MS = 10**12
_PAGE = 1000
_MISSING = "NOGROUP", "no such key", "UNBLOCKED", "The XGROUP subcommand requires"
_PROGRAM_ID = os.urandom(8).hex()
# Typed as Any, since hiredis's stub allows only tuples of one word.
_pack: Any = pack_command


class Streams:
    """A channel's requests to the server.

    Threads and greenlets take turns on one connection. Using redis-py's client and pool
    instead would take an eighth of an enqueue's CPU time.
    """

    def __init__(
        self, pool: ConnectionPool, prefix: str, settings: Mapping[str, object]
    ) -> None:
        self._connect = partial(pool.connection_class, **pool.connection_kwargs)
        self._connection: Any = self._connect()
        self._prefix = prefix
        self._settings = group_settings_of(settings)
        self._lock = threading.RLock()
        # The acks and nacks that are not sent yet: at most one for each claim.
        self._unsettled: deque[Command] = deque()
        self._consumer = consumer_name()
        self.expiry_ms: dict[str, int | None] = {}  # By declared queue.
        self.is_closed = False

    def own_setting(self, name: str) -> int:
        """Return the value that this program stores for its queues."""
        try:
            return int(str(self._settings[name]))
        except KeyError, ValueError:
            return int(str(_SETTINGS[name]))

    def _call(self, *words: str | bytes | int) -> Any:
        return self._exchange(words)[0]

    def _exchange(self, *commands: Command) -> list[Any]:
        with self._lock:
            connection = self._usable_connection()
            try:
                connection.send_packed_command(packed(*commands))
                return [connection.read_response() for _ in commands]
            except BaseException as error:
                if len(commands) > 1 or not isinstance(error, ResponseError):
                    connection.disconnect()  # Replies may be unread.
                    self._consumer = consumer_name()
                if isinstance(error, ResponseError):
                    raise advised_error(error) from None
                raise

    def _usable_connection(self) -> Any:
        """Return the connection: a new one after a fork, or if the server has closed
        it."""
        old = self._connection
        with suppress(RedisError):
            if old.pid == os.getpid() and not (old._sock and old.can_read()):
                return old
        old.disconnect()
        self._connection = self._connect()
        return self._connection

    def _ask(self, queue: str, *words: str | bytes | int) -> Any:
        """Send a command. Return None if the queue does not exist."""
        try:
            return self._call(*words)
        except ResponseError as error:
            if str(error).startswith("WRONGTYPE"):
                raise _list_in_the_way(queue) from None
            if not is_missing(error):
                raise
            return None

    def _transaction(self, commands: list[Command]) -> None:
        for reply in self._exchange(("MULTI",), *commands, ("EXEC",))[-1]:
            if isinstance(reply, Exception) and "BUSYGROUP" not in str(reply):
                raise advised_error(reply)

    def set_up(self, queue: str, *, update: bool = False) -> None:
        """Create the queue, or with ``update`` also store its settings anew.

        Raises ValueError if the name is taken or a setting is bad.
        """
        key = self._prefix + queue
        if found := self._ask(queue, "XCFGGET", key):
            if is_task_stream(_as_dict(found)[b"unique-field"]):
                msg = (
                    f"{queue} is a queue of felixresp.tasks: give Celery another queue"
                    " or database"
                )
                raise ValueError(msg)
            if not update:
                return
        elif self._has_priority_lists(key):
            raise _list_in_the_way(queue)

        expiry_ms = self.expiry_ms.get(queue)
        stream = "XCFGSET", key, "DUE-FIELD", DUE_FIELD, "RETENTION", "QUEUE"
        try:
            settings = _SETTINGS | ({} if expiry_ms else self._checked_settings(key))
            self._transaction(
                [*_group(key, settings), stream, self._expiry_command(queue)]
            )
        except ResponseError as error:
            # A worker must start on a full server, if need be without a reply queue.
            if not (update and (found or expiry_ms) and is_full(error)):
                raise

    def _has_priority_lists(self, key: str) -> bool:
        """Tell whether kombu's lists for this queue's priorities exist.

        They may lie in any shard. One that is down must not block this queue.
        """
        for step in PRIORITY_STEPS:
            with unless_shard_down():
                if self._call("EXISTS", f"{key}{Channel.sep}{step}"):
                    return True
        return False

    def _checked_settings(self, key: str) -> dict[str, object]:
        """Return the group's settings for a queue of tasks, or raise ValueError.

        The user's settings are first tried on a temporary stream, since a transaction
        on the real queue would not be undone if one of them were refused.
        """
        if not self._settings:
            return {**_TASK_SETTINGS}

        settings = _TASK_SETTINGS | self._settings
        trial = side_key(key, "defaults")
        try:
            self._transaction([*_group(trial, settings), ("DEL", trial)])
        except ResponseError as error:
            if is_full(error) or is_transient(error):
                raise
            msg = f"the server refuses group_settings in the transport options: {error}"
            raise ValueError(msg) from None
        return settings

    def _expiry_command(self, queue: str) -> Command:
        """Return the command that restarts the queue's expiry, or removes it."""
        key = self._prefix + queue
        expiry_ms = self.expiry_ms.get(queue)
        return ("PEXPIRE", key, expiry_ms) if expiry_ms else ("PERSIST", key)

    def renew(self, queue: str) -> None:
        self._call(*self._expiry_command(queue))

    def add(
        self, queue: str, resend_id: str, words: Sequence[str | bytes | int]
    ) -> bool:
        """Add an entry. Return False if the queue does not exist."""
        key = self._prefix + queue
        producer = f"{_PROGRAM_ID}-{os.getpid()}"
        entry_id = self._ask(
            queue, "XADD", key, "NOMKSTREAM", "IDMP", producer, resend_id, "*", *words
        )
        return entry_id is not None

    def read_command(
        self, queues: Sequence[str], consumer: str, count: int, *options: str | int
    ) -> Command:
        keys = [self._prefix + queue for queue in queues]
        ids = [">"] * len(keys)
        command: Command = ("XREADGROUP", "GROUP", GROUP, consumer)
        command += ("CLAIM", _NEVER_IDLE_MS, "COUNT", count, "MAXCOUNT", count)
        return *command, *options, "STREAMS", *keys, *ids

    def entries(self, reply: Any, consumer: str) -> list[Entry]:
        found = []
        streams = reply.items() if isinstance(reply, dict) else reply
        for key, entries in streams or ():
            queue = key.decode().removeprefix(self._prefix)
            for entry_id, words, idle_ms, deliveries in entries:
                claim = Claim(queue, entry_id.decode(), consumer)
                # The idle time and the count are both 0 only for a new entry.
                found += [Entry(claim, words, deliveries, bool(idle_ms or deliveries))]
        return found

    def claim_one(self, queue: str) -> list[Entry]:
        with self._lock:
            reply = self._ask(queue, *self.read_command([queue], self._consumer, 1))
            return self.entries(reply, self._consumer)

    def heartbeat(self, queue: str, consumer: str, timeout_s: float, *ids: str) -> bool:
        """Extend these claims, and return whether the consumer holds them all."""
        command = heartbeat_command(self._prefix + queue, consumer, timeout_s, *ids)
        return all(self._call(*command))

    def max_attempts(self, queue: str) -> int:
        key = self._prefix + queue
        reply = self._call("XGROUP", "CONFIG", "GET", key, GROUP, "max-attempts")
        return int(_as_dict(reply)[b"max-attempts"])

    def job(self, claim: Claim) -> dict[bytes, Any]:
        key = self._prefix + claim.queue
        return _as_dict(self._call("XJOB", "GET", key, GROUP, claim.entry_id) or {})

    def set_attempts(self, claim: Claim, attempts: int) -> None:
        self._call(*self._claim_command(claim, 0), "RETRYCOUNT", attempts)

    def set_reason(self, claim: Claim, reason: bytes, *, attempts: int) -> None:
        """Store a reason with a claimed entry.

        Only a nack stores one, so the entry is nacked and claimed again.
        """
        nack = *self.nack_command(claim, "SILENT", reason), "RETRYCOUNT", attempts
        again = *self._claim_command(claim, _NEVER_IDLE_MS), "FORCE"
        self._transaction([nack, again])

    def _claim_command(self, claim: Claim, min_idle_ms: int) -> Command:
        key = self._prefix + claim.queue
        return (
            "XCLAIM",
            key,
            GROUP,
            claim.consumer,
            min_idle_ms,
            claim.entry_id,
            "JUSTID",
        )

    def ack_commands(self, claim: Claim, failure: str | bytes = "") -> list[Command]:
        """Return the commands that acknowledge an entry.

        The ack names no consumer, since the work is done even if the claim was lost. If
        the task failed and Celery has dealt with that, as by a retry, a nack comes
        first, so that the server counts the failure.
        """
        ack = "XACK", self._prefix + claim.queue, GROUP, claim.entry_id
        if not failure:
            return [ack]
        return [(*self.nack_command(claim, "FAIL", failure), "RETRYCOUNT", 0), ack]

    def nack_command(self, claim: Claim, mode: str, reason: str | bytes) -> Command:
        command: Command = ("XNACK", self._prefix + claim.queue, GROUP, mode)
        command += ("IDS", 1, claim.entry_id, "CONSUMER", claim.consumer)
        if reason:
            command += ("REASON", reason)
        return command

    def send(self, queue: str, *commands: Command) -> None:
        """Run the commands atomically. Does nothing if the queue does not exist."""
        if len(commands) == 1:
            self._ask(queue, *commands[0])
            return
        try:
            self._transaction(list(commands))
        except ResponseError as error:
            if not is_missing(error):
                raise

    def ack(self, claim: Claim) -> None:
        self.settle(*self.ack_commands(claim))

    def nack(self, claim: Claim, mode: str, reason: str | bytes = "") -> None:
        self.settle(self.nack_command(claim, mode, reason))

    def settle(self, *commands: Command) -> None:
        """Send these acks or nacks, after any that failed earlier.

        Each is kept until it is sent: a lost one would leave its task claimed for as
        long as the consumer stays connected.
        """
        with self._lock:
            self._unsettled += commands
            while self._unsettled:
                self._ask("a claim's queue", *self._unsettled[0])
                self._unsettled.popleft()

    def exists(self, queue: str) -> bool:
        return bool(self._call("EXISTS", self._prefix + queue))

    def waiting(self, queue: str) -> int:
        group = self._ask(queue, "XGROUP", "DESCRIBE", self._prefix + queue, GROUP)
        return int(_as_dict(group)[b"lag"]) if group else 0

    def purge(self, queue: str) -> int:
        """Delete the queue's scheduled and waiting tasks, and return their number."""
        key = self._prefix + queue
        count = 0
        # Scheduled tasks go first: in the other order, one that came due between the
        # two scans would be missed.
        for state in ("SCHEDULED", "WAITING"):
            cursor = b"0"
            while page := self._ask(
                queue, "XJOB", "SCAN", key, GROUP, state, cursor, "COUNT", _PAGE
            ):
                cursor, jobs = page
                if ids := [_as_dict(job)[b"id"] for job in jobs]:
                    deleted = self._call("XDELEX", key, "DELREF", "IDS", len(ids), *ids)
                    count += deleted.count(1)
                if cursor == b"0":
                    break
        return count

    def close(self) -> None:
        self.is_closed = True
        self._connection.disconnect()


def consumer_name() -> str:
    """Return a new name, as each connection needs.

    Under its old name a worker would keep the claims of a reply that it never got.
    """
    return f"{socket.gethostname()[:64]}-{os.getpid()}-{os.urandom(4).hex()}"


def packed(*commands: Command) -> list[bytes]:
    """Return the commands in one piece, which redis-py sends in one write."""
    return [b"".join(map(_pack, commands))]


def is_missing(error: ResponseError) -> bool:
    return str(error).startswith(_MISSING)


def _group(key: str, settings: Mapping[str, object]) -> list[Command]:
    words = [str(word) for pair in settings.items() for word in pair]
    return [
        ("XGROUP", "CREATE", key, GROUP, 0, "MKSTREAM"),
        ("XGROUP", "CONFIG", "SET", key, GROUP, *words),
    ]


def _as_dict(reply: Any) -> dict[bytes, Any]:
    if isinstance(reply, dict):  # RESP3
        return reply
    return dict(zip(reply[::2], reply[1::2], strict=True))


def _list_in_the_way(queue: str) -> ValueError:
    return ValueError(
        f"the queue {queue} is in use as a list, and felixresp:// needs a stream of"
        " that name: drain it with a worker on redis://, or use another database"
    )
