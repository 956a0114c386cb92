"""The work that ``async`` jobs offload to executors and subprocesses.

Cancelling an asyncio task ends neither, so this work can outlive its job.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextvars import Context
from functools import partial
from traceback import walk_stack
from typing import Any

from felixresp.tasks.execution import Run
from felixresp.tasks.worker.child.lookups import LookupThreads, is_lookup

# How many threads timed-out jobs may leave running before the process is recycled.
_STUCK_MAX = 4
_Owner = Callable[[], Run | None]  # Returns the job whose code is calling.


class Offloaded:
    def __init__(self, loop: Any, slots: int, owner: _Owner) -> None:
        self._calls: dict[Future[Any], Run] = {}
        self._lookup_threads = LookupThreads(slots)
        self._owner = owner
        self.track(loop, owner)
        if not _default_executor(loop):  # A start hook may set one.
            # A timeout cannot end a thread. So add one thread for each slot, and some
            # for those that are stuck, to asyncio's default number.
            threads = min(32, (os.cpu_count() or 1) + 4) + slots + _STUCK_MAX
            loop.set_default_executor(ThreadPoolExecutor(threads, "asyncio"))

    def track(self, loop: Any, owner: _Owner) -> None:
        """Wrap the loop's methods, to learn which job starts each call or subprocess.

        A subclass would not do: the application chooses the loop's class, as for
        uvloop.
        """
        run_in_executor, set_default = loop.run_in_executor, loop.set_default_executor

        def submit(executor: Executor | None, func: Any, *args: Any) -> Any:
            if is_lookup(func, args):
                threads = executor or self._lookup_threads
                return asyncio.wrap_future(threads.submit(func, *args), loop=loop)

            run, executor = owner(), executor or _default_executor(loop)
            if run is None or executor is None:
                return run_in_executor(executor, func, *args)
            future = executor.submit(func, *args)
            self._calls[future] = run
            future.add_done_callback(self._calls.pop)
            return asyncio.wrap_future(future, loop=loop)

        def remember_default(executor: Executor) -> None:
            set_default(executor)
            # uvloop does not expose its default executor.
            loop._default_executor = executor

        loop.run_in_executor, loop.set_default_executor = submit, remember_default
        loop.subprocess_exec = partial(_spawn, loop.subprocess_exec, owner)
        loop.subprocess_shell = partial(_spawn, loop.subprocess_shell, owner)

    def is_running(self, run: Run) -> bool:
        """Tell whether a job has left work running."""
        if run in self._calls.copy().values() or _running_subprocesses(run):
            return True
        return any(one.copy().run(self._owner) is run for one in _anyio_contexts())

    def has_too_many_stuck(self) -> bool:
        calls = self._calls.copy().items()
        stuck = sum(run.is_timed_out and future.running() for future, run in calls)
        return stuck > _STUCK_MAX


def _default_executor(loop: Any) -> Executor | None:
    return getattr(loop, "_default_executor", None)


def _anyio_contexts() -> list[Context]:
    """Return the context of each call that runs in a thread of anyio, except lookups.

    anyio uses no executor, so only the stacks of its threads show these calls.
    """
    calls = [
        frame.f_locals
        for top in sys._current_frames().values()
        for frame, _ in walk_stack(top)
        if frame.f_globals.get("__name__") == "anyio._backends._asyncio"
    ]
    contexts = [
        call.get("context") for call in calls if not is_lookup(call.get("func"), ())
    ]
    return [one for one in contexts if isinstance(one, Context)]


async def _spawn(spawn: Any, owner: _Owner, /, *args: Any, **kwargs: Any) -> Any:
    transport, protocol = await spawn(*args, **kwargs)
    if run := owner():
        run.subprocesses = [*_running_subprocesses(run), transport]
    return transport, protocol


def _running_subprocesses(run: Run) -> list[asyncio.SubprocessTransport]:
    return [one for one in run.subprocesses if one.get_returncode() is None]
