"""Answers this process's DNS lookups of one name, in place of the system."""

import secrets
import socket
from contextlib import contextmanager
from threading import Event

from tests.support.waiting import WAIT_S


class NameServer:
    """``answer`` is a list of hosts, or the number of a ``socket.gaierror``."""

    def __init__(self, monkeypatch):
        self.name = f"db-{secrets.token_hex(4)}.example"  # Answers outlive a test.
        self.answer = []
        self.lookups = 0
        self._is_up = Event()
        self._is_up.set()
        self._real = socket.getaddrinfo
        monkeypatch.setattr(socket, "getaddrinfo", self._look_up)

    @contextmanager
    def down(self):
        """Lookups hang until the end of the block."""
        self._is_up.clear()
        try:
            yield
        finally:
            self._is_up.set()

    def _look_up(self, host, *query, **options):
        if host != self.name:
            return self._real(host, *query, **options)
        self.lookups += 1
        self._is_up.wait(2 * WAIT_S)
        if isinstance(self.answer, int):
            raise socket.gaierror(self.answer, "no answer")
        return [row for at in self.answer for row in self._real(at, *query, **options)]
