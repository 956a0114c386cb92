"""The import's processes and threads, which do not work in a fork."""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Iterator

from felixresp.tasks.worker.child.fork_safety.objects import instances_of
from felixresp.tasks.worker.options import log


def refuse_process_pools() -> None:
    """Exit with a message if a pool is open. Even an unused one has its pipes."""
    for kind in _open_process_pools():
        sys.exit(
            f"felixresp: the import has created a {kind}, through which the forks of"
            " --preload would get each other's results: create it in an on_start hook,"
            " or start the worker without --preload"
        )


def _open_process_pools() -> Iterator[str]:
    for executor in instances_of("concurrent.futures.process.ProcessPoolExecutor"):
        if getattr(executor, "_call_queue", None) is not None:
            yield "ProcessPoolExecutor"

    thread_pools = instances_of("multiprocessing.pool.ThreadPool")  # A subclass.
    for pool in instances_of("multiprocessing.pool.Pool"):
        if getattr(pool, "_state", None) == "RUN" and pool not in thread_pools:
            yield "multiprocessing.Pool"


def separate_multiprocessing() -> None:
    """Make this fork forget what multiprocessing has started for the import.

    It would take those processes for its own children: it would fail to wait for the
    fork server, which outlives a closed pool, and end the others at its exit. Python
    resets only the resource tracker by itself.
    """
    if process := sys.modules.get("multiprocessing.process"):
        process._children.clear()
        process.current_process()._config.pop("tempdir", None)

    if forkserver := sys.modules.get("multiprocessing.forkserver"):
        server = forkserver._forkserver
        if server._forkserver_pid is not None:
            os.close(server._forkserver_alive_fd)
            server._forkserver_pid = server._forkserver_alive_fd = None


def end_multiprocessing() -> None:
    """End the import's processes, and delete their semaphores and sockets.

    Call this in the preloading process, which runs no ``atexit`` function, when the
    last fork has ended.
    """
    if util := sys.modules.get("multiprocessing.util"):
        util._exit_function()


def warn_of_threads() -> None:
    for thread in threading.enumerate():
        if thread is not threading.current_thread():
            log.warning(
                "the import has left the thread %r, which the forks of --preload lack"
                " unless its library restarts it: start it in an on_start hook",
                thread.name,
            )
