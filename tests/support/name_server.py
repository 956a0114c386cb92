"""Answers this process's DNS lookups of one name, in place of the system."""

import secrets
import socket
from contextlib import contextmanager
from math import inf
from threading import Condition, current_thread

from tests.support.waiting import WAIT_S, until


class NameServer:
    """``answer`` is a list of hosts, or the number of a ``socket.gaierror``."""

    def __init__(self, monkeypatch):
        self.name = f"db-{secrets.token_hex(4)}.example"  # A process remembers names.
        self.answer = []
        self.lookups = 0
        self._may_end = inf  # The number of the last lookup that may return.
        self._changed = Condition()
        self._threads = set()
        self._real = socket.getaddrinfo
        monkeypatch.setattr(socket, "getaddrinfo", self._look_up)

    @contextmanager
    def down(self):
        """Lookups hang until the end of the block."""
        self._let_end(self.lookups)
        try:
            yield
        finally:
            self._let_end(inf)

    def until_unused(self):
        """Wait for the threads that have asked: none may outlive its test."""
        others = self._threads - {current_thread()}
        until(lambda: not any(each.is_alive() for each in others))

    def let_one_end(self):
        self._let_end(self._may_end + 1)

    def _let_end(self, count):
        with self._changed:
            self._may_end = count
            self._changed.notify_all()

    def _look_up(self, host, *query, **options):
        if host != self.name:
            return self._real(host, *query, **options)
        with self._changed:
            self._threads.add(current_thread())
            number = self.lookups = self.lookups + 1
            self._changed.wait_for(lambda: number <= self._may_end, 2 * WAIT_S)
        if isinstance(self.answer, int):
            raise socket.gaierror(self.answer, "no answer")
        return [row for at in self.answer for row in self._real(at, *query, **options)]
