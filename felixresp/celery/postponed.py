"""Put off what a channel needs of a shard that is down.

Celery takes any connection error for the loss of the broker, and would serve no queue
until it has declared them all again.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager

import redis

from felixresp.client.shards import is_shard_down

_log = logging.getLogger("felixresp.celery")
_RETRY_S = 1.0
_WARNING_S = 60.0
_next_warning: dict[str, float] = {}  # By the error's text.


@contextmanager
def unless_shard_down() -> Iterator[None]:
    """Skip the rest of the block if it meets a shard that is down."""
    try:
        yield
    except redis.ConnectionError as error:
        if not is_shard_down(error):
            raise
        now = time.monotonic()
        if now >= _next_warning.get(str(error), now):
            _next_warning[str(error)] = now + _WARNING_S
            _log.warning("%s: its queues wait, and the others go on", error)


class Postponed:
    """The steps that wait for their queue's shard. Each must be safe to repeat."""

    def __init__(self) -> None:
        self._steps: dict[tuple[str, Hashable], Callable[[], object]] = {}
        self._retry_at = 0.0

    def run(self, queue: str, name: Hashable, step: Callable[[], object]) -> bool:
        """Run the step now, or keep it for ``retry``. Return whether it has run."""
        if not self.has(queue, name):
            with unless_shard_down():
                step()
                return True
        self._steps[queue, name] = step
        return False

    def has(self, queue: str, name: Hashable) -> bool:
        return (queue, name) in self._steps

    def retry(self, *, at_once: bool = False) -> None:
        if self._steps and (at_once or time.monotonic() >= self._retry_at):
            for key, step in list(self._steps.items()):
                with unless_shard_down():
                    step()
                    self._steps.pop(key, None)
            self._retry_at = time.monotonic() + _RETRY_S

    def forget(self, queue: str) -> None:
        self._steps = {key: one for key, one in self._steps.items() if key[0] != queue}
