"""The default retry policy: exponential backoff with jitter, for about a day."""

from __future__ import annotations

import random
from dataclasses import dataclass

MAX_ATTEMPTS = 40


@dataclass(frozen=True, slots=True)
class Backoff:
    """Seconds before a retry: ``initial``, then ``factor`` times more, to ``maximum``.

    ``jitter`` is the largest fraction by which a delay is shortened at random.
    """

    initial: float = 1
    factor: float = 2
    maximum: float = 3600
    jitter: float = 0.2

    def __call__(self, attempt: int) -> float:
        try:
            delay = min(
                self.initial * float(self.factor) ** (attempt - 1), self.maximum
            )
        except OverflowError:
            delay = self.maximum
        return delay * (1 - self.jitter * random.random())
