"""A plain client with one connection and one thread.

Unlike redis-py it can leave at any moment: in the handshake, or while it is blocked.
"""

from __future__ import annotations

import socket
import struct
from contextlib import suppress
from threading import Event, Thread
from typing import Any

from tests.crash.churn.roles import GROUP, Role
from tests.support.server_process import HOST
from tests.support.waiting import WAIT_S

_RETRY_S = 0.1
_NO_LINGER = struct.pack("ii", 1, 0)


class _ErrorReply(Exception):
    pass


class Client:
    def __init__(self, name: str, role: Role, port: int, resp: int = 2) -> None:
        self.name, self.role = name, role
        self.received: set[str] = set()  # Every string of every reply.
        self.errors: list[str] = []
        self.answered = False  # Its role's request has had a reply.
        self._leaving = Event()
        self._socket = socket.socket()
        self._socket.settimeout(WAIT_S)
        self._socket.connect_ex((HOST, port))  # If it fails, so does the first request.
        self._socket.settimeout(None)
        self._replies = self._socket.makefile("rb")
        self._thread = Thread(target=self._run, args=(resp,), daemon=True)
        self._thread.start()

    @property
    def connected(self) -> bool:
        return self._thread.is_alive()

    def leave(self, *, reset: bool) -> None:
        self._leaving.set()
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RD)  # Wakes the thread; sends nothing.
        self._thread.join(WAIT_S)
        assert not self.connected
        if reset:
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
        self._replies.close()
        self._socket.close()

    def _run(self, resp: int) -> None:
        request = self.role.request.format(name=self.name)
        with suppress(OSError, EOFError):
            self._call(f"HELLO {resp} SETNAME {self.name}")
            reply = self._call(request)
            self.answered = True
            while self.role.blocks_on:
                if request.startswith("XREADGROUP"):
                    for stream, entries in reply or ():
                        self._call(f"XACK {stream} {GROUP} {entries[0][0]}")
                reply = self._call(request)
            while True:
                self._read()

    def _call(self, request: str) -> Any:
        """Repeats the request after an error reply."""
        words = request.split()
        parts = [f"*{len(words)}\r\n", *(f"${len(w)}\r\n{w}\r\n" for w in words)]
        while not self._leaving.is_set():
            self._socket.sendall("".join(parts).encode())
            with suppress(_ErrorReply):
                return self._read()
            self._leaving.wait(_RETRY_S)
        raise EOFError

    def _read(self) -> Any:
        line = self._line()
        kind, rest = line[0], line[1:]
        if kind == "-":
            self.errors.append(rest)
            raise _ErrorReply(rest)
        if kind == "_" or rest == "-1":
            return None
        if kind in "*>":
            return [self._read() for _ in range(int(rest))]
        if kind == "%":
            return [[self._read(), self._read()] for _ in range(int(rest))]
        if kind == "$":
            rest = self._line()  # No string here has a line break.
            self.received.add(rest)
        return rest

    def _line(self) -> str:
        line = self._replies.readline()
        if not line.endswith(b"\r\n"):
            raise EOFError
        return line[:-2].decode()
