"""A standby with more clients than its primary greets at once, or than it has files."""

import asyncio
import errno
import socket
from contextlib import AsyncExitStack
from types import SimpleNamespace

import pytest

from felixresp.config import Settings
from felixresp.protocol.preamble import GREETING
from felixresp.server.failover import relay
from felixresp.server.net import link_queue
from felixresp.server.net.connection import TOO_MANY_CLIENTS
from felixresp.storage.shared import Primary
from tests.support.cycles import no_cycles
from tests.support.manual_loop import advance, reach, run_manually
from tests.support.server_process import HOST

PONG = b"+PONG\r\n"
SLOTS = 5


@pytest.fixture(autouse=True)
def _one_at_a_time(monkeypatch):
    monkeypatch.setattr(link_queue, "_OPENING_MAX", 1)


class Standby(AsyncExitStack):
    """A relay whose primary greets a link only when told to."""

    async def __aenter__(self):
        self.links = []
        self._listener = self.enter_context(socket.create_server((HOST, 0)))
        store = SimpleNamespace(secret="secret", node="node")
        self.relay = relay.Relay(store, Settings(), SLOTS)
        await self.relay.open([self._listener])
        self.push_async_callback(advance, 0)
        self.callback(self.relay.close)
        await self.replace_primary()
        return self

    async def replace_primary(self):
        self.links.clear()
        server = await asyncio.start_server(self._take, HOST, 0)
        self.callback(server.close)
        self.relay.follow(Primary(*server.sockets[0].getsockname()))

    async def _take(self, reader, writer):
        self.callback(writer.close)
        if await reader.readline():
            self.links.append(writer)

    async def connect(self, request=b"PING\r\n"):
        reader, writer = await asyncio.open_connection(*self._listener.getsockname())
        self.callback(writer.close)
        writer.write(request)
        await advance(0)
        return SimpleNamespace(reply=reader.readline, leave=writer.close)

    async def greet(self, client, after_s=0):
        await reach(lambda: self.links)
        await advance(after_s)
        [link] = self.links
        self.links.clear()
        link.write(GREETING + PONG)
        assert await client.reply() == PONG


def warnings(capsys):
    lines = capsys.readouterr().err.splitlines()
    return [line.partition("felixresp: ")[2] for line in lines if " info " not in line]


def test_a_crowd_is_held_as_long_as_the_primary_greets():
    async def story():
        async with Standby() as standby:
            for client in [await standby.connect() for _ in range(SLOTS)]:
                await standby.greet(client, after_s=3)

    run_manually(story())


def test_a_client_that_gave_up_in_the_queue_gets_no_link():
    async def story():
        async with Standby() as standby:
            first, second, gone, last = [await standby.connect() for _ in range(4)]
            gone.leave()
            for client in (first, second, last):
                await standby.greet(client, after_s=3)

    run_manually(story())


def test_a_new_primary_gets_the_crowd_without_any_timeout():
    async def story():
        async with Standby() as standby:
            clients = [await standby.connect() for _ in range(SLOTS)]
            await reach(lambda: standby.links)
            await standby.replace_primary()
            for client in clients:
                await standby.greet(client)

    run_manually(story())


def test_a_silent_primary_costs_one_hold_one_line_and_no_cycle(capsys):
    async def story():
        async with Standby() as standby:
            with no_cycles():
                clients = [await standby.connect() for _ in range(SLOTS)]
                await advance(relay._HOLD_S + 0.1)
                assert {await client.reply() for client in clients} == {b""}

    run_manually(story())

    line = "clients are disconnected: no primary has answered in time"
    assert warnings(capsys) == [line]


def test_a_full_standby_logs_one_line_and_serves_again(capsys):
    async def story():
        async with Standby() as standby:
            clients = [await standby.connect(b"") for _ in range(SLOTS + 3)]
            for client in clients[SLOTS:]:
                assert await client.reply() == TOO_MANY_CLIENTS
            clients[0].leave()
            await reach(lambda: standby.relay._free_slots)
            await standby.greet(await standby.connect())

    run_manually(story())

    assert warnings(capsys) == [f"clients are refused: {SLOTS} are connected"]


def test_without_descriptors_it_pauses_and_serves_again(monkeypatch, caplog):
    tries = []

    def fail(listener):
        tries.append(listener)
        raise OSError(errno.EMFILE, "Too many open files")

    async def story():
        async with Standby() as standby:
            with monkeypatch.context() as patch:
                patch.setattr(socket.socket, "accept", fail)
                client = await standby.connect()
                await reach(lambda: tries)
            await advance(1)
            await standby.greet(client)

    run_manually(story())

    assert (len(tries), caplog.records) == (1, [])
