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
from felixresp.tasks.app import App
from felixresp.tasks.django.plain import close_pools
from felixresp.tasks.worker import ipc
from felixresp.tasks.worker.child import load_app, run_process
from felixresp.tasks.worker.child.fork_safety import (
    Connections,
    refuse_process_pools,
    warn_of_threads,
)
from felixresp.tasks.worker.logs import logging_fatal_errors, set_up_logging
from felixresp.tasks.worker.options import Options
from felixresp.worker.signals import disregard_signals

_DESCRIPTORS_MAX = 8
_ADOPTION_POLL_S = 0.001


def main() -> None:
    supervisor, socket_fd = map(int, sys.argv[1:])
    end_with_parent(supervisor)
    disregard_signals()  # systemd signals every process.
    with socket.socket(fileno=socket_fd) as requests:
        requests.set_inheritable(False)
        with requests.makefile("rb") as file:
            options, sys.path[:] = ipc.read_message(file)
        connections = Connections()
        with logging_fatal_errors(options):
            app = _preload(options, connections)
            requests.sendall(ipc.PRELOADED)
            reply_fd, *descriptors = _fork_on_request(requests, connections)
    end_with_parent(supervisor)
    os.setsid()  # Before the supervisor learns the ID, since it kills by group.
    os.write(reply_fd, b"%d" % os.getpid())
    os.close(reply_fd)
    run_process(descriptors, app)


def _preload(options: Options, connections: Connections) -> App:
    app = load_app(options)
    set_up_logging(options)
    app.close()
    close_pools()
    gc.collect()  # It closes the connections that nothing refers to.
    connections.refuse()
    refuse_process_pools()
    warn_of_threads()
    gc.freeze()  # A collection in a fork would write to most pages, and so copy them.
    return app


def _fork_on_request(requests: socket.socket, connections: Connections) -> list[int]:
    """Return only in a fork, with the descriptors of its request.

    Each is a double fork, so the supervisor adopts it. It then gets the fork's exit
    status, and the fork outlives this process.
    """
    while descriptors := socket.recv_fds(requests, 1, _DESCRIPTORS_MAX)[1]:
        for stream in sys.stdout, sys.stderr:  # Or each fork would write it again.
            with suppress(Exception):
                stream.flush()
        if not (child := os.fork()):
            connections.disconnect()
            _become_orphan()
            return descriptors
        for descriptor in descriptors:
            os.close(descriptor)
        with suppress(ChildProcessError):  # The application may ignore SIGCHLD.
            os.waitpid(child, 0)
    os._exit(0)


def _become_orphan() -> None:
    parent = os.getpid()
    if os.fork():
        os._exit(0)
    while os.getppid() == parent:
        time.sleep(_ADOPTION_POLL_S)
