"""The retry policy: by default exponential backoff with jitter, for about a day."""

from __future__ import annotations

import random
from dataclasses import dataclass
from datetime import timedelta

from felixresp.tasks.errors import Retry, total_seconds
from felixresp.worker.failures import Failure

MAX_ATTEMPTS = 40


@dataclass(frozen=True, slots=True)
class Backoff:
    """Exponential backoff with jitter, for a task's ``backoff`` option.

    Args:
        initial: The delay before the first retry, in seconds or as a timedelta.
        factor: Each further delay is this many times longer.
        maximum: The longest delay, in seconds or as a timedelta.
        jitter: The largest fraction by which a delay is shortened at random, from 0 to
            1. It keeps jobs that failed together from retrying together.

    Examples:
        ```pycon
        >>> from felixresp.tasks import Backoff
        >>> backoff = Backoff(initial=5, maximum=30, jitter=0)
        >>> [backoff(attempt) for attempt in (1, 2, 3, 4)]
        [5.0, 10.0, 20.0, 30.0]
        ```
    """

    initial: float | timedelta = 1
    factor: float = 2
    maximum: float | timedelta = 3600
    jitter: float = 0.2

    def __call__(self, attempt: int) -> float:
        """Compute the delay before a retry.

        Args:
            attempt: The number of the attempt that has failed, from 1.

        Returns:
            The delay in seconds.
        """
        initial, maximum = total_seconds(self.initial), total_seconds(self.maximum)
        try:
            delay = min(initial * float(self.factor) ** (attempt - 1), maximum)
        except OverflowError:
            delay = maximum
        return delay * (1 - self.jitter * random.random())


def uncounted_retry(error: BaseException) -> Retry | None:
    """Return the error if it is a ``Retry(counts=False)``, or else None.

    For an exception group that holds only such retries, return the one with the longest
    delay.
    """
    causes = Failure(error).causes
    retries = [one for one in causes if isinstance(one, Retry) and not one.counts]
    if len(retries) < len(causes):
        return None
    return max(retries, key=lambda retry: retry.after or 0)
