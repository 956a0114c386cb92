"""Replay a parallel step's failure at its place among the steps beside it.

Raised at once, it would cancel finished branches, and the undo would miss them.
"""

from __future__ import annotations

import asyncio
import json
import threading
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import AbstractContextManager, suppress
from functools import partial

from felixresp.client.step_format import is_error
from felixresp.tasks.steps import concurrency
from felixresp.tasks.steps.memory import Memory

_PATIENCE_S = 5  # If no step is replayed for so long, the code has changed.
_HEAD_START_S = 0.2  # For a thread to retrieve the first failure before the next comes.


class StepOrder:
    def __init__(self, waiting: Callable[[], AbstractContextManager[None]]) -> None:
        self._waiting = waiting  # Pauses the job's timeout.
        self._lock = threading.Lock()
        # Whether each has failed, in the order of their failures or else their starts.
        self._unstored: dict[str, bool] = {}
        self._stored: set[str] = set()
        # By failed step: what to replay before it is raised, or retrieved.
        self._before_raise: dict[str, list[str]] = {}
        self._before_retrieval: dict[str, list[str]] = {}
        self._replayed: set[str] = set()
        self._head_starts: dict[str, float] = {}  # When each ends.
        self._has_given_up = False

    # --- recording

    def note_start(self, step: str) -> None:
        if step not in self._stored:
            with self._lock:
                self._unstored[step] = False

    def note_failure(self, step: str) -> None:
        with self._lock:
            if step in self._unstored:
                del self._unstored[step]
                self._unstored[step] = True

    def store(self, memory: Memory, handled: Collection[str]) -> None:
        """Store the order around the first of these failures."""
        with self._lock:
            first = next((one for one in self._unstored if one in handled), None)
            if first is None:
                return
            # A running step may fail long after this handler has ended.
            steps = [
                one
                for one, has_failed in self._unstored.items()
                if has_failed or f"step:{one}" in memory.fields
            ]
            for step in steps:
                del self._unstored[step]
        memory.store(f"order:{first}", json.dumps(steps))

    # --- replay

    def load(self, fields: dict[str, str], failed_steps: list[str]) -> None:
        for failed in failed_steps:
            if not (text := fields.get(f"order:{failed}")):
                continue
            steps = [one for one in json.loads(text) if f"step:{one}" in fields]
            self._stored.update(steps)
            at = steps.index(failed)
            self._before_raise[failed] = steps[:at]
            self._before_retrieval[failed] = steps[at + 1 :]
            for later in steps[at + 1 :]:
                if is_error(fields[f"step:{later}"]):
                    self._before_raise.setdefault(later, [failed])

    def wait_turn(self, step: str) -> None:
        """Wait until the step's stored outcome may be replayed."""
        if step in self._before_raise:
            self.wait_until_replayed(self._before_raise[step])
            if step in self._before_retrieval:
                self._head_starts[step] = time.monotonic() + _HEAD_START_S
                concurrency.before_retrieval(partial(self._retrieve, step))
        self._replayed.add(step)

    async def await_turn(self, step: str) -> None:
        if step in self._before_raise:
            with suppress(asyncio.CancelledError):  # The step had failed before that.
                for pause_s in self._pauses(self._before_raise[step]):
                    await asyncio.sleep(pause_s)
        self._replayed.add(step)

    def _retrieve(self, step: str) -> None:
        """Let the pool get as far as it had, before the task can cancel its calls."""
        del self._head_starts[step]
        self.wait_until_replayed(self._before_retrieval[step])

    def wait_until_replayed(self, steps: list[str]) -> None:
        """Wait until these steps have been replayed, unless that would block them."""
        if not concurrency.is_in_event_loop():
            for pause_s in self._pauses(steps):
                time.sleep(pause_s)

    def _pauses(self, steps: list[str]) -> Iterator[float]:
        """Yield times to sleep until these steps have been replayed."""
        with self._waiting():
            for step in steps:
                count, since = len(self._replayed), time.monotonic()
                while not (self._has_given_up or self._is_past(step)):
                    if count < len(self._replayed):
                        count, since = len(self._replayed), time.monotonic()
                    idle_s = time.monotonic() - since
                    if idle_s > _PATIENCE_S:
                        self._has_given_up = True
                    yield 0.001 + idle_s / 10

    def _is_past(self, step: str) -> bool:
        is_replayed = step in self._replayed
        return is_replayed and time.monotonic() > self._head_starts.get(step, 0)
