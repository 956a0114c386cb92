"""A standby's Sentinel subscribers during a failover that outlasts its hold."""

from __future__ import annotations

import asyncio
import socket
from contextlib import AsyncExitStack
from types import SimpleNamespace

from felixresp.config import Settings
from felixresp.protocol.preamble import GREETING
from felixresp.server.failover import relay
from felixresp.storage.shared import Primary
from tests.support.server_process import HOST
from tests.support.waiting import WAIT_S

CONFIRMED = b"*3\r\n$9\r\nsubscribe\r\n$14\r\n+switch-master\r\n:1\r\n"
SLOTS = 5


class FakePrimary:
    """Confirms every request as a subscription. While it is down, it greets nobody."""

    def __init__(self):
        self.is_down = False
        self.turned_away = asyncio.Event()
        self._writers = []

    async def start(self, stack):
        server = await asyncio.start_server(self._serve, HOST, 0)
        self.address = Primary(*server.sockets[0].getsockname())
        stack.callback(server.close)
        stack.callback(self.fail)
        return self

    def fail(self):
        self.is_down = True
        for writer in self._writers:
            writer.close()

    async def _serve(self, reader, writer):
        self._writers.append(writer)
        await reader.readline()
        if self.is_down:
            self.turned_away.set()
        else:
            writer.write(GREETING)
            while await reader.readline():
                writer.write(CONFIRMED)
        writer.close()


class Standby(AsyncExitStack):
    """A relay that follows ``old``, with one client at its Sentinel port."""

    async def __aenter__(self):
        await self.enter_async_context(asyncio.timeout(WAIT_S))
        self.old, self.new = [await FakePrimary().start(self) for _ in range(2)]
        listener = self.enter_context(socket.create_server((HOST, 0)))
        port = listener.getsockname()[1]
        store = SimpleNamespace(secret="secret", node="b" * 40)
        self.relay = relay.Relay(store, Settings(sentinel_port=port), SLOTS)
        await self.relay.open([listener])
        self.relay.follow(self.old.address)
        self.push_async_callback(self.until_unused)
        self.callback(self.relay.close)
        self.reader, self.writer = await asyncio.open_connection(HOST, port)
        self.callback(self.writer.close)
        return self

    async def subscribe(self):
        self.writer.write(b"SUBSCRIBE +switch-master\r\n")
        assert await self.reader.readexactly(len(CONFIRMED)) == CONFIRMED

    async def fail_beyond_the_hold(self, monkeypatch):
        await self.subscribe()
        monkeypatch.setattr(relay, "_HOLD_S", 0)
        self.old.fail()
        await self.old.turned_away.wait()

    async def until_unused(self):
        async with asyncio.timeout(WAIT_S):
            while self.relay._free_slots < SLOTS:
                await asyncio.sleep(0.01)

    async def expect_announcement(self):
        words = "mymaster", *self.old.address, *self.new.address
        text = " ".join(map(str, words)).encode() + b"\r\n"
        assert (await self.reader.readuntil(text)).startswith(b"*3\r\n$7\r\nmessage")


def test_a_subscriber_is_told_however_long_it_takes(monkeypatch):
    async def run():
        async with Standby() as standby:
            await standby.fail_beyond_the_hold(monkeypatch)
            standby.writer.write(b"PING\r\n")

            standby.relay.follow(standby.new.address)

            await standby.expect_announcement()
            assert await standby.reader.read() == b""

    asyncio.run(run())


def test_it_is_disconnected_if_the_same_primary_returns(monkeypatch):
    async def run():
        async with Standby() as standby:
            await standby.fail_beyond_the_hold(monkeypatch)

            standby.old.is_down = False

            assert await standby.reader.read() == b""

    asyncio.run(run())


def test_one_that_leaves_meanwhile_frees_its_slot(monkeypatch):
    async def run():
        async with Standby() as standby:
            await standby.fail_beyond_the_hold(monkeypatch)

            standby.writer.close()

            await standby.until_unused()

    asyncio.run(run())


def test_one_that_connects_during_the_failover_is_told_once(monkeypatch):
    async def run():
        async with Standby() as standby:
            standby.old.fail()
            subscribing = asyncio.create_task(standby.subscribe())
            await standby.old.turned_away.wait()

            standby.relay.follow(standby.new.address)

            await subscribing
            await standby.expect_announcement()
            for _ in range(2):
                await standby.subscribe()

    monkeypatch.setattr(relay, "_HOLD_S", WAIT_S)
    asyncio.run(run())
