"""Replay the timeouts of a thread pool's futures, which leave their steps running.

Such a step stores its result later. If the next run got that result at once, it would
ship the order that this run has undone. So once the task has handled the timeouts,
their number is stored, and later runs withhold the step's outcome until they have had
as many. To store a timeout as the step's failure would break a loop that polls.

Only the future's own timeouts count. Another one might not happen again, and the
withheld step would then meet a timeout that it never had.
"""

from __future__ import annotations

import json
import sys
import threading
import time
from collections.abc import Callable
from itertools import pairwise
from typing import NamedTuple
from weakref import WeakSet

from felixresp.tasks.errors import Retry
from felixresp.tasks.steps import concurrency
from felixresp.tasks.steps.concurrency import Caller, WatchedFuture, current_caller
from felixresp.tasks.steps.failures import clauses
from felixresp.tasks.steps.failures.tracker import chain
from felixresp.tasks.steps.run_state import RunState

_PATIENCE_S = 5  # If the timeouts are so much later than before, the code has changed.
_PAUSE_S = 0.02


class _Record(NamedTuple):
    timeouts: int = 0
    after_s: float = 0  # From the call's submission to the last timeout.


class PoolStep:
    """A step in a thread pool, and its timeouts in this run."""

    def __init__(self, name: str, callers: list[Caller]) -> None:
        self.name = name
        self.field = f"timeouts:{name}"
        self.callers = callers  # Its own, then the one that started that, and so on.
        self.submitted_at = concurrency.first_submission(callers)
        self.record = _Record()
        self.wake = threading.Event()  # For the thread that withholds the outcome.
        self.error: BaseException | None = None  # Of the latest timeout.
        self.handler: clauses.Clause | None = None
        self.seen_by: WeakSet[Caller] = WeakSet()
        self._late_at = 0  # The index of the caller whose future has timed out.

    @property
    def futures(self) -> list[WatchedFuture | None]:
        return [concurrency.future_of(caller) for caller in self.callers[:-1]]

    @property
    def timeouts(self) -> int:
        """Also count those before the step began, since a replay has another pace."""
        return sum(future.timeouts for future in self.futures if future)

    def time_out(self, late_at: int, error: BaseException | None) -> None:
        after_s = round(time.monotonic() - self.submitted_at, 3)
        self.record = _Record(self.timeouts, after_s)
        self.error = error
        self.seen_by.add(self.callers[late_at + 1])
        self._late_at = late_at
        self.wake.set()

    def is_known_to(self, caller: Caller) -> bool:
        """Tell whether the caller's path may depend on the timeout."""
        return caller in self.seen_by or any(
            above is caller and concurrency.is_joined(below)
            for below, above in pairwise(self.callers[self._late_at + 1 :])
        )

    def was_only_polled(self) -> bool:
        """Tell whether a loop has got the outcome. Its replay need not take as long."""
        is_in_handler = any(error is self.error for error in chain(sys.exception()))
        is_retrieved = concurrency.is_retrieved(self.callers[self._late_at])
        return self.record.timeouts > 1 and is_retrieved and not is_in_handler


class StepTimeouts:
    """A timeout is handled once code that has seen it begins another step or wait.

    The methods ``store`` and ``forget_for_retry`` talk to the server.
    """

    def __init__(self, state: RunState, goes_on: Callable[[], bool]) -> None:
        self.unstored: set[PoolStep] = set()
        self.handled: set[PoolStep] = set()
        self._unhandled: set[PoolStep] = set()
        self._running: set[PoolStep] = set()
        self._state = state
        self._goes_on = goes_on  # Whether the task may still begin steps.
        self._lock = threading.Lock()
        self._writing = threading.Lock()

    # --- the step

    def enter(self, name: str, callers: list[Caller]) -> PoolStep:
        step = PoolStep(name, callers)
        self._running.add(step)
        return step

    def leave(self, step: PoolStep) -> None:
        """Wait until the step has timed out as often as in an earlier run."""
        stored = self._stored(step)
        deadline = step.submitted_at + stored.after_s + _PATIENCE_S
        try:
            with self._state.asking():  # The task's timeout is for new work.
                while step.timeouts < stored.timeouts:
                    if time.monotonic() > deadline or not self._goes_on():
                        return
                    step.wake.wait(_PAUSE_S)
                    step.wake.clear()
        finally:
            self._running.remove(step)

    def _stored(self, step: PoolStep) -> _Record:
        memory = self._state.memory
        text = memory.fields.get(step.field) if memory else None
        return _Record(*json.loads(text)) if text else _Record()

    # --- the code that waits for it

    def note(self, future: WatchedFuture, error: BaseException | None) -> None:
        """Count a timeout for the steps that the future's call is running."""
        with self._lock:
            future.timeouts += 1
            for step in self._running.copy() if future.running() else ():
                if future in (futures := step.futures):
                    step.time_out(futures.index(future), error)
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
                if not step.was_only_polled():
                    self.handled.add(step)
                    if step.record.timeouts > self._stored(step).timeouts:
                        self.unstored.add(step)

    def _seen(self) -> list[PoolStep]:
        """Return the unhandled steps whose timeouts the calling code acts on."""
        caller, current = current_caller(), sys.exception()
        seen = [step for step in self._unhandled if step.is_known_to(caller)]
        if not (seen and current):
            return seen
        if clauses.is_cleanup():
            return []
        for step in seen:
            step.handler = clauses.clause_handling(current)
            if isinstance(current, TimeoutError):  # A cancel comes without its error.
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
        fields = [step.field for step in self.handled.copy() if step.handler == own]
        if own and fields:
            with self._state.using(despite_end=True) as memory:
                memory.write(("HDEL", memory.key, *fields))

    def behind(self, error: BaseException) -> str:
        """Return a step whose handled timeout this error is or stands for, if any."""
        causes = [error, error.__cause__]
        if clauses.replaces_its_context(error):
            causes.append(error.__context__)
        steps = (step for step in self.handled.copy() if step.error)
        return next((step.name for step in steps if step.error in causes), "")
