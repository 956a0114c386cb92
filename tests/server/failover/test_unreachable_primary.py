"""Standing by, where the owner's machine does not even refuse a connection."""

from __future__ import annotations

import asyncio
import socket
from typing import Any

import pytest

from felixresp.config import Settings
from felixresp.protocol.preamble import GREETING
from felixresp.server.failover.relay import Relay
from felixresp.storage.shared import Primary
from tests.support.server_process import HOST


class Store:
    secret = "secret"
    node = "node"


def test_who_waits_for_a_dead_machine_is_passed_on_to_the_next_owner(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    connect, trying = asyncio.open_connection, asyncio.Event()

    async def open_connection(*address: Any) -> Any:
        trying.set()
        return await connect(*address)

    async def answer(
        reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        await reader.readline()
        writer.write(GREETING)
        await reader.readuntil(b"PING\r\n")
        writer.write(b"+PONG\r\n")
        writer.close()

    async def run(silent: Primary) -> bytes:
        store: Any = Store()
        relay = Relay(store, Settings(), 10)
        with socket.create_server((HOST, 0)) as here:
            await relay.open([here])
            reader, writer = await connect(*here.getsockname())
            monkeypatch.setattr(asyncio, "open_connection", open_connection)
            relay.follow(silent)
            writer.write(b"PING\r\n")
            await trying.wait()
            owner = await asyncio.start_server(answer, HOST, 0)
            relay.follow(Primary(*owner.sockets[0].getsockname()))
            line = await reader.readline()
            for end in (writer, owner, relay):
                end.close()
            await writer.wait_closed()
            return line

    # It has room for one connection, and drops what asks for another.
    with socket.create_server((HOST, 0), backlog=0) as full:
        address = Primary(*full.getsockname())
        with socket.create_connection(address):
            assert asyncio.run(run(address)) == b"+PONG\r\n"
