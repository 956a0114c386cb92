"""Timeouts inside a process: cancel an ``async`` task, or ask to be killed.

Time in which another job kept a task from running does not count against that task.
"""

from __future__ import annotations

import asyncio
import math
import sys
import threading
import time
import types
from collections.abc import Callable, Coroutine, Generator, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from traceback import format_stack
from typing import Any

from felixresp.tasks.errors import TaskTimeout
from felixresp.tasks.execution import Run, Settlement
from felixresp.tasks.worker.link import FROZEN_S, Activity, Overdue

_TICK_S = 0.1
_CANCEL_S = 2.0  # For a cancelled task's cleanup.


def timed_out(timeout_s: float) -> TaskTimeout:
    return TaskTimeout(f"the task ran longer than its timeout of {timeout_s:g} s")


@dataclass(slots=True)
class _Timer:
    due: float
    thread: int
    task: asyncio.Task[Any] | None
    is_cancelled: bool = False


class Watchdog:
    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        activity: Activity,
        report: Callable[[Overdue], None],
    ) -> None:
        self._loop = loop
        self._activity = activity
        self._report = report
        self._timers: dict[int, _Timer] = {}
        self._loop_ran = threading.Event()
        activity.tick[0] = time.monotonic()

    def call(self, slot: int, run: Run) -> Settlement:
        with self._timer(slot, run, None):
            self._activity.thread[slot] = threading.get_native_id()
            return run.call()

    async def acall(self, slot: int, run: Run) -> Settlement:
        with self._timer(slot, run, asyncio.current_task()) as timer:
            settlement: Settlement = await self._marking(slot, run.acall())
        error = settlement.failure.error if settlement.failure else None
        if timer.is_cancelled and isinstance(error, asyncio.CancelledError):
            timeout = timed_out(run.timeout or 0)
            return run.failed(timeout.with_traceback(error.__traceback__))
        return settlement

    def watch(self) -> None:
        """Runs in a thread of its own, for as long as the process lives."""
        tick = self._activity.tick
        while True:
            self._loop_ran.clear()
            try:
                self._loop.call_soon_threadsafe(self._loop_ran.set)
            except RuntimeError:  # The loop is closed: the process is ending.
                return
            time.sleep(_TICK_S)
            now = time.monotonic()
            passed_s, tick[0] = now - tick[0], now
            timers = self._timers.copy()
            self._excuse(timers, passed_s)
            due = {slot: timer for slot, timer in timers.items() if timer.due <= now}
            stacks = {s: _stack(t) for s, t in due.items() if not self._cancel(t, now)}
            if stacks:
                self._report(Overdue(stacks))

    def _excuse(self, timers: dict[int, _Timer], passed_s: float) -> None:
        """Postpone timeouts while the GIL was held, or another job blocked the loop."""
        in_loop = {slot for slot, timer in timers.items() if timer.task}
        blocking = {slot for slot in in_loop if self._activity.thread[slot]}
        is_blocked = bool(blocking) and not self._loop_ran.is_set()
        for slot, timer in timers.items():
            if is_blocked and slot in in_loop and slot not in blocking:
                timer.due += passed_s
            elif passed_s > FROZEN_S:
                timer.due += passed_s - FROZEN_S

    def _cancel(self, timer: _Timer, now: float) -> bool:
        if timer.task is None or timer.is_cancelled:
            return False
        timer.is_cancelled, timer.due = True, now + _CANCEL_S
        self._loop.call_soon_threadsafe(timer.task.cancel)
        return True

    @contextmanager
    def _timer(
        self, slot: int, run: Run, task: asyncio.Task[Any] | None
    ) -> Iterator[_Timer]:
        now, timeout_s, activity = (
            time.monotonic(),
            run.timeout or math.inf,
            self._activity,
        )
        activity.timeout[slot], activity.began[slot] = timeout_s, now
        timer = self._timers[slot] = _Timer(
            now + timeout_s, threading.get_ident(), task
        )
        try:
            yield timer
        finally:
            del self._timers[slot]
            activity.thread[slot] = 0

    @types.coroutine
    def _marking(
        self, slot: int, coroutine: Coroutine[Any, Any, Settlement]
    ) -> Generator[Any, Any, Any]:
        """Await the coroutine, and show when it has the loop's thread."""
        threads, thread = self._activity.thread, threading.get_native_id()
        resume: Callable[[Any], Any] = coroutine.send
        value = None
        while True:
            threads[slot] = thread
            try:
                awaited = resume(value)
            except StopIteration as end:
                return end.value
            threads[slot] = 0
            try:
                resume, value = coroutine.send, (yield awaited)
            except BaseException as error:
                resume, value = coroutine.throw, error


def _stack(timer: _Timer) -> str:
    frame = sys._current_frames().get(timer.thread)
    return "".join(format_stack(frame)) if frame else ""
