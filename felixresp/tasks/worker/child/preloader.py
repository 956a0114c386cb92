"""The process that imports the application for ``--preload``, and forks the others.

It runs no job and no hook. ``pool/preload.py`` is the supervisor's side.
"""

from __future__ import annotations

import gc
import os
import socket
import sys
import time
from contextlib import suppress

from felixresp.system.parent import end_with_parent
from felixresp.tasks.django.plain import close_pools
from felixresp.tasks.worker import ipc
from felixresp.tasks.worker.child import load_app, run_process
from felixresp.tasks.worker.child.fork_safety import (
    concurrency,
    databases,
    files,
    seeds,
)
from felixresp.tasks.worker.child.fork_safety.connections import Connections
from felixresp.tasks.worker.child.fork_safety.temporary_files import TemporaryFiles
from felixresp.tasks.worker.child.green_threads import check_early_patch
from felixresp.tasks.worker.logs import logging_fatal_errors, set_up_logging
from felixresp.tasks.worker.options import Options
from felixresp.worker.signals import disregard_signals

_DESCRIPTORS_MAX = 8
_ADOPTION_POLL_S = 0.001


def main() -> None:
    supervisor, socket_fd = map(int, sys.argv[1:])
    end_with_parent(supervisor)
    # systemd sends SIGTERM to every process, but the supervisor must lead the drain.
    disregard_signals()
    with socket.socket(fileno=socket_fd) as requests:
        requests.set_inheritable(False)
        with requests.makefile("rb") as file:
            options, sys.path[:] = ipc.read_message(file)

        with logging_fatal_errors(options):
            preloaded = _Preloaded(options)
            requests.sendall(ipc.PRELOADED)
            reply_fd, *descriptors = _fork_on_request(requests, preloaded)

    end_with_parent(supervisor)
    # Start the process group before the supervisor learns the ID, since it kills by
    # group.
    os.setsid()
    os.write(reply_fd, b"%d" % os.getpid())
    os.close(reply_fd)
    run_process(descriptors, preloaded.app)


class _Preloaded:
    """Imports the application, and makes it safe to fork. Exits if it cannot be."""

    def __init__(self, options: Options) -> None:
        self._connections = Connections()
        buffers = files.FileBuffers()
        self.app = load_app(options)
        set_up_logging(options)

        self._close_connections()
        self._generators = seeds.Generators()
        self._check_leftovers()

        self.temporary_files = TemporaryFiles()
        files.flush_buffers()
        buffers.remember_files()
        gc.freeze()  # A collection in a fork would write to most pages, and copy them.

    def separate_fork(self) -> None:
        """Give a new fork what it would have if it had imported the application."""
        self._connections.disconnect()
        concurrency.separate_multiprocessing()
        self.temporary_files.keep()
        files.separate_read_positions()
        self._generators.reseed_global()

    def _close_connections(self) -> None:
        self.app.close()
        close_pools()
        gc.collect()  # An unreferenced connection closes, or returns to its pool.
        databases.close_idle_connections()

    def _check_leftovers(self) -> None:
        self._connections.refuse()
        databases.refuse_sqlite()
        concurrency.refuse_process_pools()
        check_early_patch(self.app)

        concurrency.warn_of_threads()
        files.warn_of_shared_positions()
        self._generators.warn_of_others()


def _fork_on_request(requests: socket.socket, preloaded: _Preloaded) -> list[int]:
    """Return only in a fork, with the descriptors of its request.

    Each is a double fork, so the supervisor adopts it. It then gets the fork's exit
    status, and the fork outlives this process.
    """
    while True:
        request, descriptors, *_ = socket.recv_fds(requests, 1, _DESCRIPTORS_MAX)
        if not descriptors:
            break

        # Flush now, or each fork would write the buffered output again.
        for stream in sys.stdout, sys.stderr:
            with suppress(Exception):
                stream.flush()
        if not (child := os.fork()):
            preloaded.separate_fork()
            _become_orphan()
            return descriptors

        for descriptor in descriptors:
            os.close(descriptor)
        with suppress(ChildProcessError):  # The application may ignore SIGCHLD.
            os.waitpid(child, 0)

    # The supervisor also closes the socket to replace this process, while forks run.
    if request == ipc.FORKS_ENDED:
        preloaded.temporary_files.delete()
        concurrency.end_multiprocessing()
    os._exit(0)


def _become_orphan() -> None:
    parent = os.getpid()
    if os.fork():
        os._exit(0)
    while os.getppid() == parent:
        time.sleep(_ADOPTION_POLL_S)
