"""Refuse new connections for a while, without giving up the ports.

A client tries its next address only if connecting fails. So accepting a connection and
closing it would not send the client elsewhere.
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
    """Stops and resumes listening on the TCP sockets among ``listeners``.

    That affects every process that shares the sockets. It works only on Linux;
    elsewhere they go on listening.
    """

    def __init__(self, listeners: Sequence[socket], settings: Settings) -> None:
        addresses = {sock: sock.getsockname() for sock in listeners}
        self._addresses = {s: each for s, each in addresses.items() if port_in(each)}
        self._settings = settings
        self._is_refusing = False
        self._logged = LoggedReasons()

    def refuse(self, should_refuse: bool) -> None:
        """Start or stop refusing connections.

        Call this after each health check, so that a port that failed to open is tried
        again.
        """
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
                # Shut down only a socket that listens. After a second shutdown, all
                # later connections would begin at EOF.
                if sock.getsockopt(SOL_SOCKET, SO_ACCEPTCONN):
                    sock.shutdown(SHUT_RD)
                    # The shutdown gives up a port that the kernel chose, so bind it
                    # again.
                    sock.bind(address)

    def _listen_again(self) -> None:
        self._is_refusing = False
        for sock, address in self._addresses.items():
            try:
                if sock.fileno() >= 0:  # A stopping server has closed the socket.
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
