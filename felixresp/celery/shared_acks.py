"""Send acks in the request of the next poll, which saves a round trip and a commit.

An ack waits until the end of the event loop's turn, or for the replies to earlier acks,
which take one round trip. If no poll follows then, the ack is sent alone.
"""

from __future__ import annotations

import time
from collections import deque
from typing import Any

from redis import ResponseError

from felixresp.celery.deliveries import Deliveries
from felixresp.celery.entries import Claim

# Acks that are unanswered for this long are sent again, on another connection.
_REPLY_WAIT_S = 1.0


class SharedAcks:
    """The acks of one channel. The worker holds each task until its ack is answered."""

    def __init__(self, channel: Any, deliveries: Deliveries, hub: Any) -> None:
        self._channel = channel
        self._deliveries = deliveries
        self._hub = hub
        self._is_closed = False
        self._sent_at = 0.0

        # Each deque has at most one claim for each task that the worker holds.
        self._waiting: deque[Claim] = deque()
        self._unanswered: deque[Claim] = deque()
        self._refused: deque[Claim] = deque()

        channel.shared_acks = self
        hub.on_tick.add(self._end_turn)

    def add(self, claim: Claim) -> bool:
        """Keep this ack for the poll. Return False if it must be sent at once."""
        delivery = self._deliveries.find(claim)
        if self._is_closed or delivery is None or not delivery.may_share_ack:
            return False
        self._waiting.append(claim)
        return True

    def take(self) -> list[Claim]:
        """Return the claims that a new poll acknowledges.

        They include those whose replies were lost with the last poll's connection.
        """
        self._unanswered += self._waiting
        self._waiting.clear()
        self._sent_at = time.monotonic()
        return list(self._unanswered)

    def read_replies(self, connection: Any) -> bool:
        """Read the replies that come before the poll's. Return whether there were any.

        An error is not raised, since the poll's tasks would then lose an attempt.
        """
        has_replies = bool(self._unanswered)
        while self._unanswered:
            try:
                connection.read_response()
            except ResponseError:
                self._refused.append(self._unanswered[0])
            else:
                self._deliveries.forget(self._unanswered[0])
            self._unanswered.popleft()
        return has_replies

    def close(self) -> None:
        """Send the remaining acks now, and later ones at once."""
        self._hub.on_tick.discard(self._end_turn)
        self._is_closed = True
        self._send_alone(self._refused)
        self._stop_waiting()

    def _end_turn(self) -> None:
        # kombu starts the poll in a callback like this one, but their order is random.
        if self._waiting and not self._channel._in_poll:
            self._channel.connection.cycle.on_poll_start()

        self._send_alone(self._refused)
        if not self._expects_replies():
            self._stop_waiting()

    def _expects_replies(self) -> bool:
        """Tell whether the replies to the last poll's acks will soon wake the loop."""
        return bool(
            self._unanswered
            and self._channel._in_poll
            and self._channel.qos.can_consume()  # Otherwise kombu reads no reply.
            and time.monotonic() < self._sent_at + _REPLY_WAIT_S
        )

    def _stop_waiting(self) -> None:
        # The unanswered acks stay in their deque, since their replies may still come.
        self._send_alone(self._unanswered.copy())
        self._send_alone(self._waiting)

    def _send_alone(self, claims: deque[Claim]) -> None:
        while claims:
            claim = claims.popleft()
            if self._deliveries.find(claim):  # It is not held if it was sent again.
                self._deliveries.ack(claim)
