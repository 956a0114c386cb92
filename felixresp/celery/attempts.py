"""Count a redelivered task's attempts by its starts. The server counts deliveries.

A task that kills its worker would otherwise use up the attempts of all that the worker
has prefetched. So the worker refunds the attempt on receipt, and charges it at the
start. The last one is only noted, as the entry's reason: if the worker dies in it, the
task is delivered once more, for Celery to fail it.
"""

from __future__ import annotations

from contextlib import suppress

from redis import ResponseError

from felixresp.celery.entries import Claim
from felixresp.celery.streams import Streams

_LAST_ATTEMPT_BEGUN = b"The last attempt has begun"
_GIVEN_BACK = b"The worker gave the task back"
_PROCESS_DIED = b"WorkerLostError"
# How many attempts may run together, by the number of attempts left after this one.
_CONCURRENCY = {2: 100, 1: 10, 0: 1}


class Attempt:
    """The attempt that one delivery of a task stands for."""

    def __init__(self, number: int, limit: int) -> None:
        self.number = number
        self._limit = limit
        self._reason = b""  # The reason that the entry's last nack has stored.
        self._is_refunded = False
        self._has_stored_start = False

    @property
    def is_last(self) -> bool:
        return 0 < self._limit <= self.number

    @property
    def is_out_of_attempts(self) -> bool:
        """Tell whether a worker has died in the last attempt."""
        return self.is_last and self._reason == _LAST_ATTEMPT_BEGUN

    @property
    def concurrency_max(self) -> int | None:
        """Return how many attempts like this may run together, or None for any number.

        There is a limit only if whole workers have died in the earlier attempts.
        """
        # Attempts up to this number have no limit. That is usually the first two: one
        # death of a worker is routine, and a redriven task begins with attempt 2.
        routine_max = 1 if self.is_last and self._reason in (b"", _GIVEN_BACK) else 2
        if not self._limit or self.number <= routine_max:
            return None
        if self._reason.startswith(_PROCESS_DIED):
            return None
        return _CONCURRENCY.get(max(self._limit - self.number, 0))

    @property
    def needs_refund(self) -> bool:
        """Tell whether to refund the attempt on receipt.

        A first delivery is not refunded, unless it is also the last attempt: the refund
        and the charge would add two commits to every task.
        """
        return self.is_last or self.number > 1

    def refund(self, streams: Streams, claim: Claim) -> None:
        """Undo the attempt that the server has counted for this delivery."""
        # If the server refuses, as for an ACL rule, every delivery counts as an
        # attempt.
        with suppress(ResponseError):
            self._limit = streams.max_attempts(claim.queue)  # Operators can change it.
            if job := streams.job(claim):
                self.number = job[b"attempts"]
                self._reason = job[b"reason"]
                streams.set_attempts(claim, max(self.number - 1, 0))
                self._is_refunded = True

    def charge(self, streams: Streams, claim: Claim) -> None:
        """Count the refunded attempt, or note the last one, as the task starts."""
        if self._is_refunded and self.is_last:
            self._has_stored_start = True
            streams.set_reason(claim, _LAST_ATTEMPT_BEGUN, attempts=self.number - 1)
        elif self._is_refunded:
            streams.set_attempts(claim, self.number)

    def nack_options(self, mode: str) -> tuple[str | bytes | int, ...]:
        """Return the options with which a nack leaves the right number of attempts."""
        if not self._is_refunded:
            return ()
        if mode != "SILENT":
            return "RETRYCOUNT", self.number
        earlier = max(self.number - 1, 0)
        if self._has_stored_start:
            return "RETRYCOUNT", earlier, "REASON", self._reason or _GIVEN_BACK
        return "RETRYCOUNT", earlier
