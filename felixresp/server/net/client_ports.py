"""Refuse new connections for a while, without giving up the ports.

A client tries its next address only if a connection fails. So it does not help to
accept one and close it.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from socket import SHUT_RD, SO_ACCEPTCONN, SOL_SOCKET, socket

from felixresp.commands.ports import port_in
from felixresp.config import Settings
from felixresp.log import log_line
from felixresp.server.net.event_loop import backlog
from felixresp.system.reasons import LoggedReasons


class ClientPorts:
    """The TCP sockets among ``listeners``, in every process that shares them.

    Linux lets a socket stop listening and start again. Elsewhere it goes on listening.
    """

    def __init__(self, listeners: Sequence[socket], settings: Settings) -> None:
        addresses = {sock: sock.getsockname() for sock in listeners}
        self._addresses = {s: each for s, each in addresses.items() if port_in(each)}
        self._settings = settings
        self._is_refusing = False
        self._logged = LoggedReasons()

    def refuse(self, should_refuse: bool) -> None:
        """Call this after each check: a port that failed to open is tried again."""
        if should_refuse:
            self._stop_listening()
        elif self._is_refusing:
            self._listen_again()

    def _stop_listening(self) -> None:
        if self._addresses and not self._is_refusing:
            log_line("new connections are refused, so that clients try another server")
        self._is_refusing = True
        for sock, address in self._addresses.items():
            with suppress(OSError):
                # After a second shutdown, all later connections would begin at EOF.
                if sock.getsockopt(SOL_SOCKET, SO_ACCEPTCONN):
                    sock.shutdown(SHUT_RD)
                    sock.bind(address)  # A port that the kernel chose was given up.

    def _listen_again(self) -> None:
        self._is_refusing = False
        for sock, address in self._addresses.items():
            try:
                if sock.fileno() >= 0:  # A server that stops has closed it.
                    sock.listen(backlog(self._settings))
            except OSError as error:
                self._is_refusing = True
                line = (
                    f"port {port_in(address)} cannot be opened again: {error.strerror}"
                )
                if self._logged.is_new(line):
                    log_line(f"{line}; stop what listens there", "error")
        if not self._is_refusing:
            self._logged.clear()
