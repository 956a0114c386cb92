"""kombu's Redis transport, with streams in place of its lists.

Connections, routing, fanout over pub/sub and the event loop stay kombu's.
kombu_check.py lists the private methods that are overridden here.
"""

from __future__ import annotations

import ssl
import time
from collections.abc import Mapping
from contextlib import nullcontext, suppress
from functools import partial
from queue import Empty
from typing import Any

from kombu.transport import redis, virtual
from kombu.transport.base import to_rabbitmq_queue_arguments
from kombu.utils.url import parse_url
from redis import Connection, ResponseError, SSLConnection

from felixresp.celery import connections
from felixresp.celery.deliveries import Deliveries
from felixresp.celery.entries import (
    RESEND_ID,
    Claim,
    Entry,
    Message,
    message_of,
    words_of,
)
from felixresp.celery.pools import is_shutting_down
from felixresp.celery.postponed import Postponed, unless_shard_down
from felixresp.celery.shared_acks import SharedAcks
from felixresp.celery.streams import Streams, consumer_name, is_missing, packed
from felixresp.worker.client import is_full, with_tls_defaults

_POLL_COUNT_MAX = 100
_SHORT_WAIT_S = 0.05
# How long a publish waits for a shard that is down: as long as for a silent server.
_PUBLISH_WAIT_S = 30.0
_PUBLISH_PAUSE_S = 0.25
_UNDECLARED_REPLIES_MS = 86_400_000  # Celery's default for result_expires.
_LIST_OPTIONS = "ack_emulation", "priority_steps"
_REJECTED = (
    "the worker rejected the task, and its log says why: is the task registered?"
)


class QoS(virtual.QoS):
    """Settles claims in the server."""

    def can_consume(self) -> bool:
        return self.can_consume_max_estimate() != 0

    def can_consume_max_estimate(self) -> int | None:
        """Return how many more tasks may be claimed, or None for any number.

        A task from before a reconnect counts too, though this channel has not seen it.
        """
        free: int | None = super().can_consume_max_estimate()
        if free and self.channel.deliveries:
            free = max(free - int(self.channel.deliveries.count_carried_over()), 0)
        return free

    def ack(self, delivery_tag: Claim | str) -> None:
        failure = getattr(self._delivered.get(delivery_tag), "failure", "")
        super().ack(delivery_tag)
        if isinstance(delivery_tag, Claim):  # A fanout message has no claim.
            self.channel.ack_claim(delivery_tag, failure)

    def reject(self, delivery_tag: Claim | str, requeue: bool = False) -> None:
        failure = getattr(self._delivered.get(delivery_tag), "failure", "")
        super().ack(delivery_tag)
        if not isinstance(delivery_tag, Claim):
            return
        # Without a failure, a requeue uses no attempt: the result backend rpc://
        # requeues a message each time it looks at it.
        if requeue:
            mode = "FAIL" if failure else "SILENT"
            self.channel.nack_claim(delivery_tag, mode, failure)
        else:
            self.channel.nack_claim(delivery_tag, "FATAL", failure or _REJECTED)

    def restore_unacked(self) -> list[Any]:
        """Give back the messages that are not acknowledged.

        If the server is unreachable, it redelivers them once the connection has closed.
        """
        self._flush()
        with suppress(*self.channel.connection_errors):
            for message in list(self._delivered.values()):
                self.channel._restore(message)
        self._delivered.clear()
        return []


class Channel(redis.Channel):
    QoS = QoS
    connection_class = connections.Connection
    connection_class_ssl = connections.SSLConnection
    deliveries: Deliveries | None = None  # Set only on a worker's channel.
    # A channel shares its acks with the poll only if the worker's pool allows that.
    shared_acks: SharedAcks | None = None
    group_settings: Mapping[str, object] = {}
    heartbeat_timeout: float = 30
    from_transport_options = (
        *(o for o in redis.Channel.from_transport_options if o not in _LIST_OPTIONS),
        "group_settings",
        "heartbeat_timeout",
    )
    # kombu writes several of these keys in one transaction, so the hash tag puts them
    # all in one slot.
    keyprefix_queue = "_kombu.binding.{felixresp}.%s"
    keyprefix_binding_permanent = "_kombu.binding_permanent.{felixresp}.%s"
    priority_steps = (0,)
    supports_batch_publish = False  # kombu's batches would not create a missing queue.
    socket_connect_timeout = 5
    socket_timeout = 30
    socket_keepalive = True

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self._postponed = Postponed()
        super().__init__(*args, **kwargs)

        if not isinstance(self.group_settings, Mapping):
            msg = 'group_settings must be a dict, such as {"rate": "100 1000"}'
            raise TypeError(msg)
        timeout = self.heartbeat_timeout
        if not (isinstance(timeout, int | float) and 0.1 <= timeout <= 43_200):
            msg = "heartbeat_timeout must be a number of seconds, from 0.1 to 43200"
            raise ValueError(msg)

        self.streams = Streams(self.pool, self.global_keyprefix, self.group_settings)
        self._no_ack: dict[str, bool] = {}  # By queue.
        self._poll_socket = None
        self._consumer = ""
        self._polled_at = self.delivered_at = 0.0

    def servers(self) -> list[dict[str, Any]]:
        """Return arguments for redis-py's pool: for this server, then for the other
        URLs."""
        here = self._connparams()
        is_tls = issubclass(here["connection_class"], SSLConnection)
        if "host" in here:
            here["connection_class"] = SSLConnection if is_tls else Connection
        others = [
            here | _address_of(url)
            for url in self.connection.client.alt
            if url.startswith("felixresp")
        ]
        return [here, *(other for other in others if other != here)]

    @property
    def is_paused(self) -> bool:
        return self.deliveries is not None and self.deliveries.is_paused()

    def ack_claim(self, claim: Claim, failure: str | bytes = "") -> None:
        if self.shared_acks and not failure and self.shared_acks.add(claim):
            return
        if self.deliveries:
            self.deliveries.ack(claim, failure)
        else:
            self.streams.ack(claim)

    def nack_claim(self, claim: Claim, mode: str, reason: str | bytes = "") -> None:
        (self.deliveries or self.streams).nack(claim, mode, reason)

    def prepare_queue_arguments(self, arguments: Any, **kwargs: Any) -> Any:
        return to_rabbitmq_queue_arguments(arguments, **kwargs)

    def queue_declare(
        self, queue: str | None = None, passive: bool = False, **kwargs: Any
    ) -> Any:
        """Declare a queue, even if its shard is down.

        Without its shard a queue's size is unknown.
        """
        with nullcontext() if passive or not queue else unless_shard_down():
            return super().queue_declare(queue, passive, **kwargs)
        return virtual.base.queue_declare_ok_t(queue, None, 0)

    def queue_delete(self, queue: str, *args: Any, **kwargs: Any) -> None:
        self._postponed.forget(queue)
        is_temporary = queue in self.auto_delete_queues
        with unless_shard_down() if is_temporary else nullcontext():
            super().queue_delete(queue, *args, **kwargs)

    def basic_publish(
        self, message: Message, exchange: str, routing_key: str, **kwargs: Any
    ) -> Any:
        send = super().basic_publish

        # Send a copy, since kombu encodes the body in place and the publish may be
        # retried.
        def publish() -> Any:
            return send({**message}, exchange, routing_key, **kwargs)

        is_routed = bool(exchange) and self.typeof(exchange).type != "fanout"
        # A reply to a control command is sent from the worker's loop, and cannot wait.
        is_control_reply = is_routed and exchange.endswith(".pidbox")
        wait_s = min(self.socket_timeout or _PUBLISH_WAIT_S, _PUBLISH_WAIT_S)
        give_up_at = time.monotonic() + wait_s

        while True:
            # Routing needs the postponed bindings, so a routed message retries them at
            # once.
            self._postponed.retry(at_once=is_routed)
            if time.monotonic() >= give_up_at and not is_control_reply:
                return publish()
            with unless_shard_down():
                return publish()
            if is_control_reply:
                return None
            time.sleep(_PUBLISH_PAUSE_S)

    def _new_queue(self, queue: str, auto_delete: bool = False, **kwargs: Any) -> None:
        """Note a queue and its expiry.

        Its stream is created later, when it is bound or used, since a fanout queue
        needs none.
        """
        # Leave out the queue's arguments: with them kombu would run Lua, which needs a
        # password.
        super()._new_queue(queue, auto_delete=auto_delete)
        expiry_ms = (kwargs.get("arguments") or {}).get("x-expires")
        self.streams.expiry_ms[queue] = expiry_ms if auto_delete else None
        self.streams.renew(queue)

    def _queue_bind(
        self, exchange: str, routing_key: str, pattern: str, queue: str
    ) -> None:
        binding = exchange, routing_key, pattern
        self._postponed.run(queue, binding, partial(self._bind, *binding, queue))

    def _bind(self, exchange: str, routing_key: str, pattern: str, queue: str) -> None:
        try:
            if self.typeof(exchange).type != "fanout":
                self.streams.set_up(queue)
            super()._queue_bind(exchange, routing_key, pattern, queue)
        except ResponseError as error:  # A worker must start on a full server.
            is_bound = (routing_key, pattern or "", queue) in self.get_table(exchange)
            if not (is_full(error) and (is_bound or queue in self.auto_delete_queues)):
                raise

    def _put(self, queue: str, message: Message, **_: Any) -> None:
        # The first try's delivery tag identifies all tries. It is kept as a property,
        # since kombu's retry of a publish keeps the properties, but makes a new tag.
        properties = message["properties"]
        resend_id = properties.setdefault(RESEND_ID, properties["delivery_tag"])
        words = words_of(message, self._get_message_priority(message))
        while not self.streams.add(queue, resend_id, words):
            self._create_queue(queue, is_task="task" in message["headers"])

    def _create_queue(self, queue: str, *, is_task: bool) -> None:
        """Create a missing queue, with an expiry if it is an undeclared one for
        replies.

        Without the expiry, a reply whose receiver has gone would leave a stream for
        ever.
        """
        if is_task or queue in self.streams.expiry_ms:
            self.streams.set_up(queue)
            return
        self.streams.expiry_ms[queue] = _UNDECLARED_REPLIES_MS
        try:
            self.streams.set_up(queue)
        finally:
            del self.streams.expiry_ms[queue]

    def basic_consume(self, queue: str, no_ack: bool, *args: Any, **kwargs: Any) -> Any:
        if queue not in self._fanout_queues:
            self._set_up(queue)
        self._no_ack[queue] = no_ack
        return super().basic_consume(queue, no_ack, *args, **kwargs)

    def _set_up(self, queue: str) -> None:
        step = partial(self.streams.set_up, queue, update=True)
        self._postponed.run(queue, "set up", step)

    def _prepare_poll(self, queue: str) -> None:
        if self.streams.expiry_ms.get(queue):
            self.streams.renew(queue)
        if self.deliveries:
            self.deliveries.announce([queue], self._consumer)

    def _may_poll(self, queue: str) -> bool:
        if self._postponed.has(queue, "set up"):
            return False
        return self._postponed.run(queue, "poll", partial(self._prepare_poll, queue))

    def _brpop_start(self, timeout: float | None = None) -> None:
        """Send the blocking read that takes the place of kombu's BRPOP."""
        if not (queues := self._queue_cycle.consume(len(self.active_queues))):
            return
        self.streams.settle()
        self._postponed.retry()
        if self.is_paused:
            return

        connection = self.client.connection
        if connection._sock is not self._poll_socket:
            self._poll_socket = connection._sock
            self._consumer = consumer_name()
        if not (queues := list(filter(self._may_poll, queues))):
            return

        count = min(self.qos.can_consume_max_estimate() or 1, _POLL_COUNT_MAX)
        # Celery's setting worker_disable_prefetch shows as a replaced can_consume().
        if "can_consume" in vars(self.qos):
            count = 1
        block_ms = int((timeout or self.brpop_timeout or 1) * 1000)
        command = self.streams.read_command(
            queues, self._consumer, count, "BLOCK", block_ms
        )
        claims = self.shared_acks.take() if self.shared_acks else ()
        acks = [ack for claim in claims for ack in self.streams.ack_commands(claim)]

        self._in_poll = connection
        self._polled_at = time.monotonic()
        # No health check: it could reconnect, and the new connection would use the old
        # consumer name and be unknown to kombu's poller.
        connection.send_packed_command(packed(*acks, command), check_health=False)
        # Take the time after the send: a task may hold the GIL for long before that,
        # and kombu drops a read that seems overdue.
        self._brpop_sent_at = time.monotonic()

    def _brpop_read(self, **_: Any) -> bool:
        """Read the reply of the blocking read, and deliver its tasks to Celery."""
        reply = self._read_poll_reply()
        entries = self.streams.entries(reply, self._consumer)
        if self.deliveries:
            entries = self.deliveries.receive(entries, self._polled_at)
        if not entries:
            raise Empty

        self.delivered_at = time.monotonic()
        self._queue_cycle.rotate(entries[0].claim.queue)

        try:
            while entries:
                self._deliver_entry(entries.pop(0))
        finally:  # If a callback has raised, nack the entries that it has not seen.
            for entry in entries:
                self.nack_claim(entry.claim, "SILENT")
        return True

    def _read_poll_reply(self) -> Any:
        """Return the poll's reply. Raises Empty if only its acks are answered yet."""
        connection = self.client.connection
        is_blocked = False
        try:
            if self.shared_acks and self.shared_acks.read_replies(connection):
                is_blocked = not (self._closing or connection.can_read())
            if is_blocked:
                raise Empty
            return connection.read_response()
        except ResponseError as error:
            if not is_missing(error):
                raise
            for queue in self.active_queues:
                self._set_up(queue)
            return None
        finally:
            if not is_blocked:
                self._in_poll = None

    def _deliver_entry(self, entry: Entry) -> None:
        claim = entry.claim
        is_ending = self._closing or is_shutting_down(self)
        if is_ending or claim.queue not in self.active_queues:
            self.nack_claim(claim, "SILENT")
        elif message := self._message(entry):
            if self._no_ack[claim.queue]:
                self.ack_claim(claim)
            self.connection._deliver(message, claim.queue)

    def _message(self, entry: Entry) -> Message | None:
        """Return the entry's message.

        An entry without one becomes a dead letter, and stops no worker.
        """
        try:
            message = message_of(entry)
            self.Message(message, channel=self)
        except (LookupError, TypeError, AttributeError, ValueError) as error:
            self.nack_claim(entry.claim, "FATAL", f"not a message of Celery: {error!r}")
            return None
        return message

    def _get(self, queue: str) -> Message:
        while entries := self.streams.claim_one(queue):
            if message := self._message(entries[0]):
                return message
        raise Empty

    def basic_get(self, queue: str, no_ack: bool = False, **kwargs: Any) -> Any:
        message = super().basic_get(queue, no_ack, **kwargs)
        if message and no_ack:
            self.ack_claim(message.delivery_tag)
        return message

    def _restore(self, message: Any, **_: Any) -> None:
        if isinstance(message.delivery_tag, Claim):
            self.nack_claim(message.delivery_tag, "SILENT")

    def _size(self, queue: str) -> int:
        return self.streams.waiting(queue)

    def _has_queue(self, queue: str, **_: Any) -> bool:
        return self.streams.exists(queue)

    def _purge(self, queue: str) -> int:
        return self.streams.purge(queue)

    def close(self) -> None:
        try:
            super().close()
        finally:
            # Close the streams last: kombu gives tasks back after it has disconnected.
            self.streams.close()


def _address_of(url: str) -> dict[str, Any]:
    parts = parse_url(url)
    return {
        "host": parts["hostname"] or "localhost",
        "port": parts["port"] or redis.DEFAULT_PORT,
        "username": parts["userid"],
        "password": parts["password"],
    }


class Transport(redis.Transport):
    Channel = Channel
    # driver_type stays "redis": Celery bases events, mingle and gossip on it.
    driver_name = "felixresp"
    implements = redis.Transport.implements.extend(batch_publish=False)

    def __init__(self, client: Any, **kwargs: Any) -> None:
        # kombu uses TLS whenever it has options for it, whatever the URL's scheme.
        if client.ssl and isinstance(client.ssl, dict):
            client.ssl = with_tls_defaults(client.ssl)
        super().__init__(client, **kwargs)

    def drain_events(self, connection: Any, timeout: float | None = None) -> Any:
        """Wait for messages, but briefly in a pause or while all slots are full.

        Nothing wakes a gevent worker whose slots are full when a task ends. So the wait
        is short, and at most about a quarter of the time since the last delivery.
        """
        for channel in self.channels:
            if timeout and channel.is_paused:
                timeout = min(timeout, _SHORT_WAIT_S)
            if timeout and not channel.qos.can_consume():
                age_s = time.monotonic() - channel.delivered_at
                timeout = min(timeout, 0.002 + age_s / 4, _SHORT_WAIT_S)
        return super().drain_events(connection, timeout)


class TLSTransport(Transport):
    """The transport of felixresps://.

    Unlike rediss://, it verifies the server unless it is told not to.
    """

    def __init__(self, client: Any, **kwargs: Any) -> None:
        given = client.ssl if isinstance(client.ssl, dict) else {}
        options = {name: value for name, value in given.items() if value is not None}
        client.ssl = {"ssl_cert_reqs": ssl.CERT_REQUIRED} | options
        super().__init__(client, **kwargs)
