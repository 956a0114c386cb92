"""Disconnect the clients whose machines have vanished.

TCP keepalive does that only while no reply is on its way. Otherwise the kernel
retransmits for 15 minutes. TCP_USER_TIMEOUT would shorten that, but it also disconnects
a live client that is slow to read. So this asks the kernel how long a client is silent.

Silence alone proves nothing: the kernel tries less and less often, down to once in two
minutes, and the client's network may be back since the last try. So a client is dead
only if it does not answer a packet that was sent after its time was up.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import struct
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

from felixresp.system.descriptors import keep_alive
from felixresp.system.support import IS_LINUX

_LOG = logging.getLogger(__name__)
_TICK_S = 1.0
_ANSWER_MS: Final = 1000  # A live peer acknowledges a packet within this time.
_PROBES: Final = 3  # So many unanswered probes mean a dead peer, as for keepalive.
_RETRANSMIT_MS: Final = 900_000  # About Linux's limit for an open socket.
# Four fields of Linux's tcp_info: probes, last_data_sent, last_data_recv and
# last_ack_recv.
_TCP_INFO: Final = struct.Struct("3xB40xI4xII")


class _Silence(NamedTuple):
    silent_ms: int  # The time since the peer's last packet.
    sent_ms: int  # The time since data was last sent or retransmitted to the peer.
    # Unanswered probes. They go to a peer with a zero window, or with no route to it.
    probes: int


@dataclass(slots=True)
class _Watched:
    sock: socket.socket
    limit_s: int  # How long the client may be silent.
    due_s: float  # The earliest time at which its silence can reach the limit.

    # The kernel does not tell when it sent a probe, so the checks count them.
    probes_at_limit: int | None = None
    probes_at_last_check: int = 0

    def is_dead(self, silence: _Silence) -> bool:
        """Whether a packet that was sent after the limit has had time for an answer.
        From the limit on, this is called at each tick."""
        since_limit_ms = silence.silent_ms - 1000 * self.limit_s
        if since_limit_ms < 0:
            self.probes_at_limit, self.probes_at_last_check = None, 0
            return False

        if self.probes_at_limit is None:
            self.probes_at_limit = silence.probes
        overdue_probes = min(self.probes_at_last_check, silence.probes)
        self.probes_at_last_check = silence.probes

        is_probe_overdue = overdue_probes >= max(_PROBES, self.probes_at_limit + 1)
        return is_probe_overdue or _ANSWER_MS <= silence.sent_ms <= since_limit_ms


class DeadClientWatch:
    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._watched: dict[int, _Watched] = {}  # By descriptor; some are closed.

    def add(self, sock: socket.socket, keepalive_s: int) -> None:
        """Disconnect the client once it has been out of reach for twice
        ``keepalive_s``. With 0 it is never disconnected."""
        keep_alive(sock, keepalive_s)
        if keepalive_s and IS_LINUX:
            if not self._watched:
                self._loop.call_later(_TICK_S, self._tick)
            limit_s = 2 * keepalive_s
            due_s = self._loop.time() + limit_s
            self._watched[sock.fileno()] = _Watched(sock, limit_s, due_s)

    def _tick(self) -> None:
        now_s, dead_hosts = self._loop.time(), []
        for fd in [fd for fd, each in self._watched.items() if each.due_s <= now_s]:
            watched = self._watched.pop(fd)

            # The socket may be closed. Under QEMU, TCP_INFO is too short to tell more.
            with suppress(OSError, struct.error):
                silence = _read_silence(watched.sock)
                if watched.is_dead(silence):
                    dead_hosts.append(watched.sock.getpeername()[0])
                    _disconnect(watched.sock)
                else:
                    watched.due_s = now_s + watched.limit_s - silence.silent_ms / 1000
                    self._watched[fd] = watched

        if self._watched:
            self._loop.call_later(_TICK_S, self._tick)
        if len(dead_hosts) == 1:
            _LOG.warning("1 unreachable client is disconnected, at %s", dead_hosts[0])
        elif dead_hosts:
            _LOG.warning(
                "%s unreachable clients are disconnected, such as one at %s",
                len(dead_hosts),
                dead_hosts[0],
            )


def _disconnect(sock: socket.socket) -> None:
    """Shut the socket down, so that its owner reads EOF and closes it.

    The kernel goes on retransmitting after the close: a client that was only cut off
    still waits for its reply, which may be a popped job.
    """
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _RETRANSMIT_MS)
    sock.shutdown(socket.SHUT_RDWR)


def _read_silence(sock: socket.socket) -> _Silence:
    info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    probes, sent_ms, data_ms, ack_ms = _TCP_INFO.unpack(info)
    return _Silence(min(data_ms, ack_ms), sent_ms, probes)
