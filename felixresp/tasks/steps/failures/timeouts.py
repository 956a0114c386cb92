"""Replay the timeouts that leave a parallel step running, as ``future.result(5)`` does.

The step stores its result later. If the next run got that result at once, it would ship
the order that this run has undone. So once the task has handled such timeouts, their
number is stored, and later runs withhold the step's outcome until they have had as
many. To store a timeout as the step's failure would break a loop that polls the future.
"""

from __future__ import annotations

import asyncio
import json
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from itertools import pairwise
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary, WeakSet

from felixresp.tasks.errors import Retry
from felixresp.tasks.steps import concurrency
from felixresp.tasks.steps.concurrency import Caller, current_caller
from felixresp.tasks.steps.failures import clauses
from felixresp.tasks.steps.failures.tracker import chain
from felixresp.tasks.steps.run_state import RunState

_PATIENCE_S = 5  # If the timeouts are so much later than before, the code has changed.
_PAUSE_S = 0.02


class _Record(NamedTuple):
    timeouts: int = 0
    after_s: float = 0  # From the step's start to the last timeout.


class _Step:
    """A parallel step, and its timeouts in this run."""

    def __init__(self, name: str, callers: list[Caller]) -> None:
        self.name = name
        self.field = f"timeouts:{name}"
        self.callers = callers  # Its own, then the one that started that, and so on.
        self.began = time.monotonic()
        self.record = _Record()
        self.wake = threading.Event()  # For the thread that withholds the outcome.
        self.error: BaseException | None = None  # Of the latest timeout.
        self.handler: clauses.Clause | None = None
        self.seen_by: WeakSet[Caller] = WeakSet()
        self._awaited_at = 0  # The index of the caller that took too long.

    def time_out(self, awaited_at: int, error: BaseException | None) -> None:
        after_s = round(time.monotonic() - self.began, 3)
        self.record = _Record(self.record.timeouts + 1, after_s)
        self.error = error
        self.seen_by.add(self.callers[awaited_at + 1])
        self._awaited_at = awaited_at
        self.wake.set()

    def is_known_to(self, caller: Caller) -> bool:
        """Tell whether the caller's path may depend on the timeout."""
        return caller in self.seen_by or any(
            above is caller and concurrency.is_joined(below)
            for below, above in pairwise(self.callers[self._awaited_at + 1 :])
        )

    @property
    def is_retrieved(self) -> bool:
        """Tell whether the task has got the outcome after all."""
        return concurrency.is_retrieved(self.callers[self._awaited_at])


class StepTimeouts:
    """A timeout is handled once code that has seen it begins another step or wait.

    The methods ``store`` and ``forget_for_retry`` talk to the server.
    """

    def __init__(self, state: RunState, goes_on: Callable[[], bool]) -> None:
        self.running: set[_Step] = set()
        self.unstored: set[_Step] = set()
        self.handled: set[_Step] = set()
        self._unhandled: set[_Step] = set()
        self._state = state
        self._goes_on = goes_on  # Whether the task may still begin steps.
        self._lock = threading.Lock()
        self._writing = threading.Lock()
        # Each caller's latest TimeoutError, and when that was first noted.
        self._latest: WeakKeyDictionary[Caller, tuple[BaseException | None, float]]
        self._latest = WeakKeyDictionary()

    # --- a parallel step

    def watch(self, name: str, callers: list[Caller]) -> Watch:
        return Watch(self, _Step(name, callers))

    def until_timed_out(self, step: _Step) -> Iterator[float]:
        """Yield times to sleep until the step has timed out as often as before."""
        stored = self._stored(step)
        deadline = step.began + stored.after_s + _PATIENCE_S
        with self._state.asking():  # The task's timeout is for new work.
            while step.record.timeouts < stored.timeouts:
                if time.monotonic() > deadline or not self._goes_on():
                    return
                yield _PAUSE_S

    def _stored(self, step: _Step) -> _Record:
        memory = self._state.memory
        text = memory.fields.get(step.field) if memory else None
        return _Record(*json.loads(text)) if text else _Record()

    # --- the code that waits for it

    def note_future(self, future: Future[Any], error: TimeoutError | None) -> None:
        """Count a timeout for the steps of one call in a pool."""
        with self._lock:
            self._latest[current_caller()] = error, time.monotonic()
            for step in self.running.copy():
                futures = [concurrency.future_of(caller) for caller in step.callers]
                if future in futures[:-1]:
                    step.time_out(futures.index(future), error)
                    self._unhandled.add(step)

    def note_error(self, error: TimeoutError) -> None:
        """Count a timeout for all steps that the calling code has started, since the
        error does not say which it was waiting for."""
        caller = current_caller()
        with self._lock:
            latest, raised_at = self._latest.get(caller, (None, 0))
            if latest is not error:
                raised_at = time.monotonic()
                self._latest[caller] = error, raised_at
            for step in self.running.copy():
                is_new = step.error is not error and step.began < raised_at
                if is_new and caller in step.callers[1:]:
                    step.time_out(step.callers.index(caller) - 1, error)
                    self._unhandled.add(step)

    def started(self, caller: Caller) -> None:
        """Let work that a handler starts count as a part of that handler."""
        with self._lock:
            for step in self._seen():
                step.seen_by.add(caller)

    def begin_step(self) -> None:
        """Note that the calling code begins a step, which handles what it has seen."""
        with self._lock:
            for step in self._seen():
                self._unhandled.remove(step)
                is_in_handler = any(step.error is one for one in chain(sys.exception()))
                if is_in_handler or not step.is_retrieved:
                    self.handled.add(step)
                    if step.record.timeouts > self._stored(step).timeouts:
                        self.unstored.add(step)

    def _seen(self) -> list[_Step]:
        """Return the unhandled steps whose timeouts the calling code acts on."""
        caller, current = current_caller(), sys.exception()
        seen = [step for step in self._unhandled if step.is_known_to(caller)]
        if not (seen and current):
            return seen
        if clauses.is_cleanup():
            return []
        for step in seen:
            step.handler = clauses.clause_handling(current)
            if isinstance(current, TimeoutError):
                step.error = step.error or current
        return seen

    def store(self) -> None:
        """Store the handled timeouts, before their handler's step begins."""
        with self._writing, self._state.using() as memory:
            with self._lock:
                records = {step: step.record for step in self.unstored}
            texts = {step.field: json.dumps(records[step]) for step in records}
            memory.write(*(("HSET", memory.key, *pair) for pair in texts.items()))
            memory.fields.update(texts)
            with self._lock:
                self.unstored -= {one for one in records if one.record is records[one]}

    # --- the end of the task

    def forget_for_retry(self, retry: Retry) -> None:
        """Forget the timeouts that the Retry's own clause has handled."""
        own = clauses.clause_raising(retry)
        if fields := [one.field for one in self.handled.copy() if one.handler == own]:
            with self._state.using(despite_end=True) as memory:
                memory.write(("HDEL", memory.key, *fields))

    def behind(self, error: BaseException) -> str:
        """Return a step whose handled timeout this error is or stands for, if any."""
        causes = [error, error.__cause__]
        if clauses.replaces_its_context(error):
            causes.append(error.__context__)
        steps = (step for step in self.handled.copy() if step.error)
        return next((step.name for step in steps if step.error in causes), "")


class Watch:
    """Surrounds a parallel step, and withholds its outcome in a replay."""

    def __init__(self, timeouts: StepTimeouts, step: _Step) -> None:
        self._timeouts = timeouts
        self._step = step

    def __enter__(self) -> None:
        self._timeouts.running.add(self._step)

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        try:
            if not concurrency.is_in_event_loop():  # That would block the timeout.
                for pause_s in self._pauses(error):
                    self._step.wake.wait(pause_s)
                    self._step.wake.clear()
        finally:
            self._timeouts.running.remove(self._step)

    async def __aenter__(self) -> None:
        self.__enter__()

    async def __aexit__(
        self, _: object, error: BaseException | None, __: object
    ) -> None:
        try:
            for pause_s in self._pauses(error):
                await asyncio.sleep(pause_s)
        finally:
            self._timeouts.running.remove(self._step)

    def _pauses(self, error: BaseException | None) -> Iterable[float]:
        has_outcome = isinstance(error, Exception | None)
        return self._timeouts.until_timed_out(self._step) if has_outcome else ()
