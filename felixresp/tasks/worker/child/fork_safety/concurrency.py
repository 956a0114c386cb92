"""The import's process pools and threads, which do not work in a fork."""

from __future__ import annotations

import sys
import threading

from felixresp.tasks.worker.child.fork_safety.objects import instances_of
from felixresp.tasks.worker.options import log


def refuse_process_pools() -> None:
    """Exit with a message if an executor is open. Even an unused one has its pipes."""
    for pool in instances_of("concurrent.futures.process.ProcessPoolExecutor"):
        if getattr(pool, "_call_queue", None) is not None:
            sys.exit(
                "felixresp: the import has created a ProcessPoolExecutor, through which"
                " the forks of --preload would get each other's results: create it in"
                " an on_start hook, or start the worker without --preload"
            )


def warn_of_threads() -> None:
    for thread in threading.enumerate():
        if thread is not threading.current_thread():
            log.warning(
                "the import has left the thread %r, which the forks of --preload lack"
                " unless its library restarts it: start it in an on_start hook",
                thread.name,
            )
