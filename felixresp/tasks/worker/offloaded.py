"""The work that ``async`` jobs offload to executors and subprocesses.

Cancelling an asyncio task ends neither, so this work can outlive its job.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from functools import partial
from typing import Any

from felixresp.tasks.execution import Run

_STUCK_MAX = 4  # Threads that timed-out jobs have left behind.


class Offloaded:
    """Wraps the loop's methods, since the application chooses the loop's class."""

    def __init__(
        self, loop: Any, slots: int, current_run: Callable[[], Run | None]
    ) -> None:
        self._loop = loop
        self._current_run = current_run
        self._calls: dict[Future[Any], Run] = {}
        self._processes: dict[asyncio.SubprocessTransport, Run] = {}
        # A timeout cannot end a thread, so beyond the usual each job has one to lose.
        usual = min(32, (os.cpu_count() or 1) + 4)
        self._threads = ThreadPoolExecutor(usual + slots + _STUCK_MAX, "asyncio")
        loop.set_default_executor(self._default_executor())
        loop.run_in_executor = partial(self._run_in_executor, loop.run_in_executor)
        loop.subprocess_exec = partial(self._spawn, loop.subprocess_exec)
        loop.subprocess_shell = partial(self._spawn, loop.subprocess_shell)

    def is_running(self, run: Run) -> bool:
        """Tell whether a job has left work running."""
        if run in self._calls.copy().values():
            return True
        # A job that has ended by itself leaves a subprocess on purpose.
        return run.is_timed_out and run in self._running_processes().values()

    def has_too_many_stuck(self) -> bool:
        calls = self._calls.copy().items()
        stuck = sum(run.is_timed_out and future.running() for future, run in calls)
        return stuck > _STUCK_MAX

    def _default_executor(self) -> Executor:
        """Return the executor of ``to_thread``. The application may set its own."""
        return getattr(self._loop, "_default_executor", None) or self._threads

    def _run_in_executor(
        self, original: Any, executor: Executor | None, func: Any, *args: Any
    ) -> Any:
        run = self._current_run()
        if run is None:
            return original(executor, func, *args)
        future = (executor or self._default_executor()).submit(func, *args)
        self._calls[future] = run
        future.add_done_callback(self._calls.pop)
        return asyncio.wrap_future(future, loop=self._loop)

    async def _spawn(self, original: Any, /, *args: Any, **kwargs: Any) -> Any:
        transport, protocol = await original(*args, **kwargs)
        if run := self._current_run():
            self._processes = self._running_processes() | {transport: run}
        return transport, protocol

    def _running_processes(self) -> dict[asyncio.SubprocessTransport, Run]:
        started = self._processes.items()
        return {one: run for one, run in started if one.get_returncode() is None}
