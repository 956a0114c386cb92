"""The import's connections to servers, which forks must not share."""

from __future__ import annotations

import os
import socket
import stat
import sys
from contextlib import suppress

from felixresp.tasks.worker.child.fork_safety.descriptors import open_descriptors


class Connections:
    """The stream connections to servers that this process opens from now on.

    Forks that share a connection read each other's replies.
    """

    def __init__(self) -> None:
        # Under systemd, standard error is such a connection.
        self._inherited = set(open_descriptors(stat.S_ISSOCK).values())

    def refuse(self) -> None:
        """Exit with a message if one is open."""
        if peers := sorted(set(self._peers().values())):
            sys.exit(
                f"felixresp: the import has left a connection to {', '.join(peers)}"
                " open, which the forks of --preload would share: connect in an"
                " on_start hook, or start the worker without --preload"
            )

    def disconnect(self) -> None:
        """Make each connection look closed by its server, so clients reconnect.

        Call this in a fork. A thread that exports metrics may have connected at any
        time, even after the import was checked.
        """
        for descriptor in self._peers():
            ours, theirs = socket.socketpair()
            with ours, theirs:
                ours.setblocking(os.get_blocking(descriptor))
                os.dup2(ours.fileno(), descriptor, inheritable=False)

    def _peers(self) -> dict[int, str]:
        """Return the peer of each connection, by descriptor."""
        peers = {}
        for descriptor, inode in open_descriptors(stat.S_ISSOCK).items():
            if inode not in self._inherited and (peer := _peer_of(descriptor)):
                peers[descriptor] = peer
        return peers


def _peer_of(descriptor: int) -> str:
    """Return a stream socket's peer. A listener has none, nor has a socket pair."""
    with suppress(OSError):
        is_blocking = os.get_blocking(descriptor)
        with socket.socket(fileno=os.dup(descriptor)) as copy:
            # Creating the socket changes this flag if a default timeout is set.
            os.set_blocking(descriptor, is_blocking)
            peer = copy.getpeername() if copy.type == socket.SOCK_STREAM else ""
        if not isinstance(peer, tuple):
            return os.fsdecode(peer).replace("\0", "@")
        host, port, *rest = peer
        return f"[{host}]:{port}" if rest else f"{host}:{port}"
    return ""
