"""Notice that gevent or eventlet has replaced the threads that a process needs."""

from __future__ import annotations

import _queue
import sys
from concurrent.futures import thread

from felixresp.tasks.app import App
from felixresp.tasks.worker.options import log

_ADVICE = "patch only in the web server, or pass thread=False"


def thread_patcher() -> str:
    """Return the name of the library that has patched the threads; empty if none."""
    gevent = sys.modules.get("gevent.monkey")
    if gevent and gevent.is_module_patched("threading"):
        return "gevent"

    eventlet = sys.modules.get("eventlet.patcher")
    if eventlet and eventlet.is_monkey_patched("thread"):
        return "eventlet"
    return ""


def require_real_threads() -> None:
    """Exit with a message if the threads are patched, and keep thread pools working."""
    _refuse_green_threads()

    # Even with thread=False, gevent puts its own queue into each new thread pool, where
    # no real thread wakes up for it. The built-in module has the original.
    if "gevent.monkey" in sys.modules:
        vars(thread)["queue"] = _queue


def _refuse_green_threads() -> None:
    if library := thread_patcher():
        sys.exit(
            f"felixresp: {library} has replaced the threads that the worker needs:"
            f" {_ADVICE}"
        )


def warn_of_green_threads() -> None:
    if library := thread_patcher():
        log.warning(
            "%s has replaced the threads that the worker needs, so the job of a plain"
            " task hangs with its process: %s",
            library,
            _ADVICE,
        )


def check_early_patch(app: App) -> None:
    """Check for a patch that is older than the process's channel, as with --preload.

    The channel then cooperates with the green threads, and ``async`` tasks run.
    """
    # Django's app imports a task only for its first job, so any may be async.
    has_unknown_tasks = type(app).find_task is not App.find_task
    if has_unknown_tasks or any(task.is_async for task in app.tasks.values()):
        warn_of_green_threads()
    else:
        _refuse_green_threads()
