"""Standing by: a server that owns nothing passes its clients on to the one that does.

It does so byte for byte, after one line that tells the owner who the client is.
"""

from __future__ import annotations

import asyncio
from asyncio import StreamReader, StreamWriter
from collections.abc import Callable, Sequence
from contextlib import suppress
from socket import socket
from typing import Final

from felixresp.commands.ports import (
    PortKind,
    own_host,
    port_in,
    port_kind_at,
    speaks_tls,
)
from felixresp.config import Settings
from felixresp.log import log_line
from felixresp.protocol.probe import PROBE, STANDING_BY
from felixresp.server.failover.relayed_connection import (
    GREETING,
    introduce,
    is_introduced,
)
from felixresp.server.failover.sentinel_subscribers import SentinelSubscribers
from felixresp.server.net.client_info import ends_of
from felixresp.server.net.connection import NO_ROOM
from felixresp.server.net.event_loop import backlog
from felixresp.server.tls.async_stream import TLSStream
from felixresp.server.tls.certificates import Certificates
from felixresp.server.tls.handshakes import HANDSHAKE_S
from felixresp.storage.shared import Owner, SharedStore
from felixresp.system.systemd import tell_ready

_HOLD_S: Final = 4.0  # Most clients give up after 5 s, and then send again.
_LOOK_S: Final = 0.05
_REACH_S: Final = 0.5  # A machine that is gone does not even refuse.
_PIECE_BYTES: Final = 65536


_Reader = StreamReader | TLSStream
_Writer = StreamWriter | TLSStream


class _Refused(Exception):
    def __init__(self, answer: bytes) -> None:
        self.answer = answer


class Relay:
    """``follow`` tells it who owns the data now."""

    def __init__(
        self,
        store: SharedStore,
        settings: Settings,
        clients: int,
        certificates: Certificates | None = None,
    ) -> None:
        """So many ``clients`` may be here at once: the store needs open files too."""
        self._certificates = certificates  # There are some where TLS is on.
        self._store = store
        self._settings = settings
        self._room = clients
        self._owner: Owner | None = None
        self._servers: list[asyncio.Server] = []
        self._passed_on: set[asyncio.Task[None]] = set()

    async def open(self, sockets: Sequence[socket]) -> None:
        host, port = sockets[0].getsockname()[:2]
        self._here = Owner(host, port)
        for sock in sockets:
            server = await asyncio.start_server(
                self._accept, sock=sock.dup(), backlog=backlog(self._settings)
            )
            self._servers.append(server)

    def follow(self, owner: Owner | None) -> None:
        """Who was passed on to another one connects again, when there is one."""
        if owner != self._owner:
            self._owner = owner
            if owner is None:
                return
            for client in self._passed_on:
                client.cancel()
            if owner != self._here:
                here, there = (f"{host}:{port}" for host, port in (self._here, owner))
                log_line(f"standing by on {here}: {there} owns the data", "info")
                tell_ready(f"standing by: {there} owns the data")

    def close(self) -> None:
        """This server is the owner. Who waited for one has come to the right place."""
        for server in self._servers:
            server.close()
        self.follow(self._here)

    async def _accept(self, reader: StreamReader, writer: StreamWriter) -> None:
        self._room -= 1
        with suppress(OSError, TimeoutError, asyncio.CancelledError):
            port = port_in(writer.get_extra_info("sockname"))
            if self._certificates is not None and speaks_tls(self._settings, port):
                if self._room >= 0:
                    await self._pass_on_secured(reader, writer, self._certificates)
            elif self._room < 0:
                writer.write(NO_ROOM)
            else:
                await self._pass_on(reader, writer)
        self._room += 1
        writer.close()

    async def _pass_on_secured(
        self, reader: StreamReader, writer: StreamWriter, certificates: Certificates
    ) -> None:
        async with asyncio.timeout(HANDSHAKE_S):
            client = await TLSStream.shake(certificates, reader, writer, at_server=True)
        try:
            await self._pass_on(client, client)
        finally:
            client.close()

    async def _pass_on(self, reader: _Reader, writer: _Writer) -> None:
        data = await reader.read(_PIECE_BYTES)
        if not data or is_introduced(data):
            return  # Another server looked for the owner here, and will look again.
        if data == PROBE:
            if self._store.secret:  # Until the store has answered, it is not ready.
                writer.write(STANDING_BY)
            return
        try:
            async with asyncio.timeout(_HOLD_S):
                answers, requests = await self._reach_owner(writer)
        except _Refused as refused:
            writer.write(refused.answer)
            return
        task = asyncio.current_task()
        assert task is not None
        self._passed_on.add(task)
        asking: asyncio.Task[None] | None = None
        owner, listening = self._owner, SentinelSubscribers()
        at_sentinel = self._port_kind(writer) is PortKind.SENTINEL
        try:
            requests.write(data)
            asking = asyncio.create_task(_ask(reader, requests))
            await _copy(answers, writer, listening.read if at_sentinel else None)
            if listening:
                await asyncio.sleep(_HOLD_S)
        except asyncio.CancelledError:
            if listening and owner and self._owner not in {None, owner}:
                writer.write(listening.tell(owner, self._new_owner(writer)))
        finally:
            self._passed_on.discard(task)
            requests.close()
            if asking is not None:
                asking.cancel()

    def _new_owner(self, writer: _Writer) -> Owner:
        """Of this server's addresses, the client knows the one that it came to."""
        assert self._owner is not None
        if self._owner != self._here:
            return self._owner
        _, reached = ends_of(writer.get_extra_info)
        return Owner(own_host(self._settings, reached).decode(), self._here.port)

    def _port_kind(self, writer: _Writer) -> PortKind:
        return port_kind_at(self._settings, port_in(writer.get_extra_info("sockname")))

    def _introduce(self, writer: _Writer) -> bytes:
        client, here = ends_of(writer.get_extra_info)
        node = self._store.node
        return introduce(
            self._store.secret, client, self._port_kind(writer), here, node
        )

    async def _reach_owner(self, client: _Writer) -> tuple[_Reader, _Writer]:
        while True:
            owner = self._owner
            if owner is not None:
                introduction = self._introduce(client)  # Only now is the secret known.
                with suppress(OSError):
                    async with asyncio.timeout(_REACH_S):
                        answers, requests = await self._enter(owner, introduction)
                    if owner == self._owner:
                        return answers, requests
                    requests.close()
            await asyncio.sleep(_LOOK_S)

    async def _enter(
        self, owner: Owner, introduction: bytes
    ) -> tuple[_Reader, _Writer]:
        """With TLS where it is on: all servers have the same settings."""
        reader, writer = await asyncio.open_connection(*owner)
        if self._certificates is None:
            return await _greet(reader, writer, introduction)
        try:
            link = await TLSStream.shake(
                self._certificates, reader, writer, at_server=False
            )
        except BaseException:
            writer.close()
            raise
        return await _greet(link, link, introduction)


async def _greet(
    answers: _Reader, requests: _Writer, introduction: bytes
) -> tuple[_Reader, _Writer]:
    """Raises OSError without a greeting: a process that is about to end, or does not
    own the data, may take a connection too. Nothing that the client sent is lost there.
    Raises _Refused by an owner that has no room."""
    try:
        requests.write(introduction)
        greeting = await answers.readline()
        if greeting.startswith(b"-"):
            raise _Refused(greeting)
        if greeting != GREETING:
            raise ConnectionResetError
    except BaseException:
        requests.close()
        raise
    return answers, requests


async def _ask(client: _Reader, owner: _Writer) -> None:
    await _copy(client, owner)
    with suppress(OSError):
        owner.write_eof()


async def _copy(
    source: _Reader,
    target: _Writer,
    read_along: Callable[[bytes], None] | None = None,
) -> None:
    """To its end, and no faster than the other side reads."""
    with suppress(OSError):
        while data := await source.read(_PIECE_BYTES):
            if read_along is not None:
                read_along(data)
            target.write(data)
            await target.drain()
