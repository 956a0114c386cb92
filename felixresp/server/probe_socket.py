"""The sockets at which a server or a node answers ``ping --live`` and ``--ready``.

A thread reads them, so they answer even while data loads or clients are paused, and
regardless of TLS and maxclients.
"""

from __future__ import annotations

import select
import socket
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from threading import Thread
from typing import Any

from felixresp.log import log_line
from felixresp.protocol.probe import DATAGRAM_BYTES_MAX, encode_answer, probe_address
from felixresp.system.liveness import when_alive
from felixresp.system.support import IS_LINUX

# Its argument is why the server is not ready; empty if it is ready.
Reply = Callable[[str], object]


def answer_probes(
    addresses: Iterable[Any],
    answer: Callable[[Reply, Reply, str], object] | None = None,
) -> None:
    """Start a thread that answers probes until the process ends.

    ``addresses`` are those that clients connect to. A node passes ``answer``, which
    gets a function that sends the reply, a function that says what the reply still
    waits for, and the reason why the process itself is not ready.
    """
    if not IS_LINUX:
        return

    sockets, poller = {}, select.poll()
    for address in {probe_address(address) for address in addresses}:
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            sock.bind(address)
        except OSError as error:
            sock.close()
            log_line(f"ping --live and --ready will not work: {error.strerror}")
            continue
        sock.setblocking(False)
        sockets[sock.fileno()] = sock
        poller.register(sock, select.POLLIN)

    def listen() -> None:
        while True:
            for number, _ in poller.poll():
                with suppress(OSError):
                    _, asker = sockets[number].recvfrom(DATAGRAM_BYTES_MAX)
                    if asker:
                        send = partial(_send, sockets[number], asker)
                        reply, wait = partial(send, True), partial(send, False)
                        when_alive(partial(answer, reply, wait) if answer else reply)

    Thread(target=listen, name="probes", daemon=True).start()


def _send(sock: socket.socket, asker: bytes, is_live: bool, reason: str) -> None:
    with suppress(OSError):  # The asker has given up.
        sock.sendto(encode_answer(reason, is_live=is_live), asker)
