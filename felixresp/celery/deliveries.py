"""The tasks that a worker holds, from their delivery to their ack or nack.

They outlast the channel that delivered them: at a reconnect the worker keeps those
that have started, and gives the others back.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from weakref import ref

from redis import RedisError, ResponseError

from felixresp.celery.attempts import Attempt
from felixresp.celery.entries import Claim, Entry
from felixresp.celery.heartbeat import Heartbeat
from felixresp.celery.postponed import unless_shard_down
from felixresp.celery.streams import Streams
from felixresp.client.round_trips import Command
from felixresp.worker.client import is_full, is_transient

# For this long after its poll, a claim needs no check: even a disconnect does not end
# it so soon (the setting disconnect-grace-ms).
_FRESH_S = 3.0


@dataclass(slots=True)
class Delivery:
    tag: Claim  # The message's delivery tag, which is the first claim.
    # The current claim: a newer one if the task was redelivered to this worker.
    claim: Claim
    attempt: Attempt
    polled_at: float
    is_submitted: bool = False  # The task was passed to Celery's pool.
    is_started: bool = False
    is_settled: bool = False
    may_share_ack: bool = False  # Its ack may go with the next poll.
    # Celery's Request. The reference is weak, since the Request refers to this
    # delivery.
    request: ref[Any] | None = None


class Deliveries:
    _streams: Streams  # Replaced at each reconnect, by attach().
    _timeout_s: float

    def __init__(self, heartbeat: Heartbeat) -> None:
        # While this returns True, the worker fetches no tasks. Isolation replaces it.
        self.is_paused: Callable[[], bool] = lambda: False
        self._held: dict[tuple[str, str], Delivery] = {}  # By queue and entry ID.
        # These tasks were running at the last reconnect.
        self._carried_over: list[Delivery] = []
        self._lock = threading.RLock()  # Never held during a request.
        self._heartbeat = heartbeat
        # Whether a request has met an outage since the last poll's reply.
        self._is_in_outage = False
        self._announced: dict[str, str] = {}  # The consumer's name, by queue.

    def attach(self, channel: Any) -> None:
        """Use this channel from now on, at the worker's start or after a reconnect."""
        self._streams = channel.streams
        self._is_in_outage = False
        self._carried_over = list(self._held.values())
        self._timeout_s = channel.heartbeat_timeout
        self._heartbeat.key_prefix = channel.global_keyprefix
        hold_max_s = self._streams.own_setting("follow-max-ms") / 1000
        self._heartbeat.configure(channel.servers(), self._timeout_s, hold_max_s)
        channel.deliveries = self
        channel.qos.restore_at_shutdown = False

    def announce(self, queues: list[str], consumer: str) -> None:
        """Tell the server that this consumer sends heartbeats.

        Call this before a poll. Otherwise a worker that freezes during the poll would
        keep the tasks that the poll delivers.
        """
        for queue in queues:
            previous = self._announced.get(queue)
            if previous == consumer:
                continue

            with suppress(ResponseError):
                self._streams.heartbeat(queue, consumer, self._timeout_s)
            self._announced[queue] = consumer
            if previous is not None:  # Its connection may have closed during a poll.
                self._heartbeat.retire(queue, previous)

    def receive(self, entries: list[Entry], polled_at: float) -> list[Entry]:
        """Hold a poll's entries, and return those that were not held already."""
        self._is_in_outage = False
        with self._lock:
            new = [entry for entry in entries if not self._replace_claim(entry.claim)]
            self._heartbeat.hold(*(entry.claim for entry in entries))
            deliveries = [self._add(entry, polled_at) for entry in new]

        for delivery in deliveries:
            if delivery.attempt.needs_refund and self._is_claimed(delivery):
                with unless_shard_down():
                    delivery.attempt.refund(self._streams, delivery.claim)
        return new

    def _replace_claim(self, claim: Claim) -> bool:
        """If the claim's task is held already, give it this newer claim and return
        True."""
        delivery = self._held.get((claim.queue, claim.entry_id))
        if delivery is not None:
            self._heartbeat.release(delivery.claim)
            delivery.claim = claim
        return delivery is not None

    def _add(self, entry: Entry, polled_at: float) -> Delivery:
        claim = entry.claim
        limit = self._streams.own_setting("max-attempts")
        attempt = Attempt(entry.deliveries + 1, limit)
        delivery = Delivery(claim, claim, attempt, polled_at)
        self._held[claim.queue, claim.entry_id] = delivery
        return delivery

    def find(self, tag: Claim) -> Delivery | None:
        delivery = self._held.get((tag.queue, tag.entry_id))
        return delivery if delivery is not None and delivery.tag is tag else None

    @property
    def any_submitted(self) -> bool:
        return any(one.is_submitted for one in list(self._held.values()))

    def count_carried_over(self) -> int:
        """Return how many of the tasks that earlier channels delivered still run."""
        self._carried_over = [one for one in self._carried_over if not one.is_settled]
        return len(self._carried_over)

    def unstarted_requests(self) -> list[Any]:
        held = [one for one in list(self._held.values()) if not one.is_started]
        return [request for one in held if one.request and (request := one.request())]

    def withdraw(self, delivery: Delivery) -> bool:
        """Keep the task from starting. Return False if it is started or settled."""
        with self._lock:
            if delivery.is_started or delivery.is_settled:
                return False
            delivery.is_settled = True
            return True

    def start(self, delivery: Delivery) -> bool:
        """Mark the task as started, and charge its attempt.

        Return False if another worker may have the task by now.
        """
        if delivery.is_settled or not self._is_claimed(delivery):
            return False
        with self._lock:
            delivery.is_started = not delivery.is_settled

        if delivery.is_started and self._is_connected:
            # If the charge fails, this attempt is not counted.
            with suppress(RedisError):
                delivery.attempt.charge(self._streams, delivery.claim)
        return delivery.is_started

    @property
    def _is_connected(self) -> bool:
        return not (self._is_in_outage or self._streams.is_closed)

    def _is_claimed(self, delivery: Delivery) -> bool:
        """Tell whether this worker still has the claim.

        The worker may have been frozen or cut off since the delivery.
        """
        if time.monotonic() < delivery.polled_at + min(_FRESH_S, self._timeout_s):
            return True
        if not self._is_connected:
            return False

        queue, entry_id, consumer = delivery.claim
        try:
            with unless_shard_down():
                return self._streams.heartbeat(
                    queue, consumer, self._timeout_s, entry_id
                )
        except RedisError as error:
            self._is_in_outage = is_transient(error) and not is_full(error)
            return not self._is_in_outage
        return False

    def ack(self, tag: Claim, failure: str | bytes = "") -> None:
        delivery = self._remove(tag)
        claim = delivery.claim if delivery else tag
        self._settle(claim, *self._streams.ack_commands(claim, failure))

    def forget(self, tag: Claim) -> None:
        """Stop holding a task whose ack has gone with a poll, and was answered."""
        if delivery := self._remove(tag):
            self._heartbeat.release(delivery.claim)

    def nack(self, tag: Claim, mode: str, reason: str | bytes = "") -> None:
        self._nack(self._remove(tag), tag, mode, reason)

    def _nack(
        self, delivery: Delivery | None, tag: Claim, mode: str, reason: str | bytes = ""
    ) -> None:
        claim = delivery.claim if delivery else tag
        options = delivery.attempt.nack_options(mode) if delivery else ()
        command = self._streams.nack_command(claim, mode, reason)
        self._settle(claim, (*command, *options), is_silent=mode == "SILENT")

    def _remove(self, tag: Claim) -> Delivery | None:
        with self._lock:
            if delivery := self.find(tag):
                delivery.is_settled = True
                del self._held[tag.queue, tag.entry_id]
            return delivery

    def _settle(
        self, claim: Claim, *commands: Command, is_silent: bool = False
    ) -> None:
        """Send an ack or nack, or leave it to the heartbeat process in an outage.

        Only the last command settles the task, so only that one is retried.
        """
        is_sent = False
        try:
            if self._is_connected:
                with unless_shard_down():
                    self._streams.send(claim.queue, *commands)
                    is_sent = True
        except RedisError as error:
            if not (is_transient(error) or is_full(error)):
                raise
            self._is_in_outage = not is_full(error)
        finally:
            if not is_sent:
                self._heartbeat.settle(claim, commands[-1], is_silent=is_silent)

            with self._lock:
                redelivered = self._held.get((claim.queue, claim.entry_id))
                if redelivered is None or redelivered.claim != claim:
                    self._heartbeat.release(claim)

    def nack_unstarted(self) -> None:
        """Nack the tasks that have not started, without using up an attempt."""
        with self._lock:
            unstarted = [one for one in self._held.values() if not one.is_started]
            for delivery in unstarted:
                self._remove(delivery.tag)
        for delivery in unstarted:
            self._nack(delivery, delivery.tag, "SILENT")

    def close(self) -> None:
        try:
            for delivery in list(self._held.values()):
                self.nack(delivery.tag, "SILENT")
        finally:
            self._heartbeat.stop()
