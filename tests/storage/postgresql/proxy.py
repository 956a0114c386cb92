"""A TCP proxy that cuts or silences connections, at bytes or at PostgreSQL messages."""

from __future__ import annotations

import re
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto
from typing import Self

from tests.storage.postgresql.messages import Conversation, Message
from tests.support.server_process import HOST

# PostgreSQL's answer to a frame: one row, with one ctid of 6 bytes.
_COMMITTED = re.compile(rb"D\0\0\0\x10\0\x01\0\0\0\x06.{6}C", re.DOTALL)


class Verdict(Enum):
    PASS = auto()
    CUT = auto()  # The message is lost, and both sides see the connection close.
    SILENCE = auto()  # Nothing passes any more, and neither side is told.


Breaks = Callable[[bytes, bool], bool]
OnMessage = Callable[[Message], Verdict]


def after_commit(data: bytes, from_server: bool) -> bool:
    """The frame was written; its answer is lost."""
    return from_server and _COMMITTED.search(data) is not None


class Proxy:
    """``breaks`` gets each chunk of bytes and whether it comes from the server; True
    cuts the connection. ``on_message`` gets each PostgreSQL message before it is
    forwarded (no TLS). Either may block, which delays that direction of the connection.

    While ``partitioned`` is set, new connections are accepted and never answered.
    """

    def __init__(
        self,
        port: int,
        breaks: Breaks | None = None,
        *,
        on_message: OnMessage | None = None,
    ) -> None:
        self.broken = 0
        self.partitioned = False
        self._target = port
        self._breaks = breaks
        self._on_message = on_message
        self._links: list[_Link] = []
        self._closed = threading.Event()
        self._listening = socket.create_server((HOST, 0))
        self.port: int = self._listening.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def url(self, database: str) -> str:
        """The database's URL through this proxy."""
        return database.replace(f":{self._target}/", f":{self.port}/")

    def silence_all(self) -> None:
        """Black-hole the connections that are open now, until the proxy closes."""
        for link in self._links:
            link.silent = True

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._listening.shutdown(socket.SHUT_RDWR)
        self._listening.close()
        self._closed.set()
        for link in self._links:
            if link.silent:
                link.shut_down()

    def _accept(self) -> None:
        with suppress(OSError):  # It was closed.
            while True:
                client, _ = self._listening.accept()
                try:
                    link = _Link(client, socket.create_connection((HOST, self._target)))
                except OSError:
                    client.close()
                    continue
                self._links.append(link)
                if self.partitioned:
                    link.silent = True
                for way in ((link, False), (link, True)):
                    threading.Thread(target=self._pass, args=way, daemon=True).start()

    def _pass(self, link: _Link, from_server: bool) -> None:
        source, target = link.ends[::-1] if from_server else link.ends
        with source:  # The other thread closes the target.
            with suppress(OSError):
                while (data := source.recv(65536)) and not link.silent:
                    verdict = self._forward(link, data, from_server, target)
                    if verdict is not Verdict.PASS:
                        self.broken += 1
                        link.silent |= verdict is Verdict.SILENCE
                        break
            if link.silent:
                self._closed.wait()
            with suppress(OSError):
                target.shutdown(socket.SHUT_RDWR)

    def _forward(
        self, link: _Link, data: bytes, from_server: bool, target: socket.socket
    ) -> Verdict:
        if self._breaks is not None and self._breaks(data, from_server):
            return Verdict.CUT
        if self._on_message is None:
            target.sendall(data)
            return Verdict.PASS
        for message in link.conversation.feed(data, from_server):
            if (verdict := self._on_message(message)) is not Verdict.PASS:
                return verdict
            target.sendall(message.data)
        return Verdict.PASS


class _Link:
    """A client's connection and the one to the server that belongs to it."""

    def __init__(self, client: socket.socket, server: socket.socket) -> None:
        self.ends = client, server
        self.silent = False
        self.conversation = Conversation()
        for end in self.ends:
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def shut_down(self) -> None:
        for end in self.ends:
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
