"""What forks must not inherit from an import: connections, process pools, threads."""

from __future__ import annotations

import gc
import os
import socket
import stat
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress

from felixresp.tasks.worker.options import log


class Connections:
    """The stream connections to servers that this process opens from now on.

    Forks that share a connection read each other's replies.
    """

    def __init__(self) -> None:
        # Under systemd, standard error is such a connection.
        self._inherited = {inode for _, inode in _sockets()}

    def refuse(self) -> None:
        """Exit with a message if one is open."""
        if peers := sorted(set(self._peers().values())):
            sys.exit(
                f"felixresp: the import has left a connection to {', '.join(peers)}"
                " open, which the forks of --preload would share: connect in an"
                " on_start hook, or start the worker without --preload"
            )

    def disconnect(self) -> None:
        """Let each look closed by its server, so that its client connects again.

        Call this in a fork. A thread that exports metrics may connect at any time.
        """
        for descriptor in self._peers():
            ours, theirs = socket.socketpair()
            with ours, theirs:
                ours.setblocking(os.get_blocking(descriptor))
                os.dup2(ours.fileno(), descriptor, inheritable=False)

    def _peers(self) -> dict[int, str]:
        """Return the peer of each connection, by descriptor."""
        peers = {}
        for descriptor, inode in _sockets():
            if inode not in self._inherited and (peer := _peer_of(descriptor)):
                peers[descriptor] = peer
        return peers


def refuse_process_pools() -> None:
    """Exit with a message if an executor is open. Even an unused one has its pipes."""
    for one in gc.get_objects():
        # Not isinstance, which would evaluate lazy objects such as Django's.
        is_pool = issubclass(type(one), ProcessPoolExecutor)
        if is_pool and getattr(one, "_call_queue", None) is not None:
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


def _sockets() -> Iterator[tuple[int, int]]:
    """Yield the descriptor and the inode of each open socket."""
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):  # The listing's own descriptor is closed by now.
            status = os.fstat(descriptor)
            if stat.S_ISSOCK(status.st_mode):
                yield descriptor, status.st_ino


def _peer_of(descriptor: int) -> str:
    """Return a stream socket's peer. A listener has none, nor has a socket pair."""
    with suppress(OSError):
        is_blocking = os.get_blocking(descriptor)
        with socket.socket(fileno=os.dup(descriptor)) as copy:
            os.set_blocking(descriptor, is_blocking)  # A default timeout changes it.
            peer = copy.getpeername() if copy.type == socket.SOCK_STREAM else ""
        if not isinstance(peer, tuple):
            return os.fsdecode(peer).replace("\0", "@")
        host, port, *rest = peer
        return f"[{host}]:{port}" if rest else f"{host}:{port}"
    return ""
