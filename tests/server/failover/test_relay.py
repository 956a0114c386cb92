"""Who is passed on by a server that stands by, and who is not."""

from __future__ import annotations

import asyncio
import re
import socket
import struct
from asyncio import StreamReader, StreamWriter
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import pytest

from felixresp.config import Settings
from felixresp.protocol.preamble import GREETING, make_preamble
from felixresp.protocol.probe import PROBE, STANDING_BY
from felixresp.server.failover.relay import Relay
from felixresp.server.net.event_loop import Loop
from felixresp.storage.shared import Primary
from felixresp.system.gc_tuning import gc_paused
from tests.server.running import WAIT_S
from tests.support.cycles import no_cycles
from tests.support.server_process import HOST

SECRET, NODE = "s3cret", "b" * 40
PING = b"PING\r\n"


def passed_on(
    request: bytes,
    greeting: bytes = GREETING,
    clients: int = 10,
    secret_at_first: str = SECRET,
) -> tuple[bytes, bytes]:
    """What the owner gets of it, and what the client."""

    async def run() -> tuple[bytes, bytes]:
        got = []

        async def own(reader: StreamReader, writer: StreamWriter) -> None:
            got.append(await reader.readline())
            writer.write(greeting)
            if greeting == GREETING:
                got.append(await reader.readuntil(PING))
                writer.write(b"+PONG\r\n")
            writer.close()

        store: Any = SimpleNamespace(secret=secret_at_first, node=NODE)
        relay = Relay(store, Settings(), clients)
        with socket.create_server((HOST, 0)) as here:
            await relay.open([here])
            async with await asyncio.start_server(own, HOST, 0) as owner:
                reader, writer = await asyncio.open_connection(*here.getsockname())
                writer.write(request)
                for _ in range(20):  # Turns of the loop, in which the relay reads it.
                    await asyncio.sleep(0)
                store.secret = SECRET
                relay.follow(Primary(*owner.sockets[0].getsockname()))
                answer = await reader.read()
                writer.close()
            relay.close()
        return b"".join(got), answer

    return asyncio.run(asyncio.wait_for(run(), WAIT_S))


@pytest.mark.parametrize("secret", [SECRET, ""], ids=["standing by", "starting"])
def test_a_client_is_introduced_to_the_owner(secret: str) -> None:
    got, answer = passed_on(PING, secret_at_first=secret)

    address = f"{HOST}:PORT".encode()
    line = make_preamble(SECRET, address, b"plain", address, NODE.encode())
    assert re.sub(rb"(?<=\.1:)\d+", b"PORT", got) == line + PING
    assert answer == b"+PONG\r\n"


def test_there_is_room_for_so_many_clients() -> None:
    got, answer = passed_on(b"", clients=0)

    assert (got, answer) == (b"", b"-ERR max number of clients reached\r\n")


def test_what_a_full_owner_says_reaches_the_client() -> None:
    refusal = b"-ERR max number of clients reached\r\n"

    assert passed_on(PING, refusal)[1] == refusal


def test_a_client_that_another_server_passed_on_turns_to_the_new_owner() -> None:
    """The owner would take the second introduction for a request."""
    line = make_preamble(
        SECRET, b"10.0.0.1:5000", b"plain", b"10.0.0.2:6379", NODE.encode()
    )
    got, answer = passed_on(line + PING)

    assert (got, answer) == (b"", b"")


def test_whoever_asks_whether_it_is_ready_gets_its_own_answer() -> None:
    assert passed_on(PROBE) == (b"", STANDING_BY)


def test_a_reply_of_the_old_owner_reaches_the_client_after_a_takeover() -> None:
    """It may hold a popped job, which the old owner counts as delivered."""

    async def run() -> bytes:
        async def own(reader: StreamReader, writer: StreamWriter) -> None:
            await reader.readline()
            writer.write(GREETING)
            await reader.readuntil(PING)
            writer.write(b"+job\r\n")
            relay.follow(Primary(HOST, 0))  # Before the relay has seen the reply.
            await reader.read()
            writer.close()

        store: Any = SimpleNamespace(secret=SECRET, node=NODE)
        relay = Relay(store, Settings(), 10)
        with socket.create_server((HOST, 0)) as here:
            await relay.open([here])
            async with await asyncio.start_server(own, HOST, 0) as owner:
                relay.follow(Primary(*owner.sockets[0].getsockname()))
                reader, writer = await asyncio.open_connection(*here.getsockname())
                writer.write(PING)
                answer = await reader.read()
                writer.close()
            relay.close()
        return answer

    assert asyncio.run(asyncio.wait_for(run(), WAIT_S)) == b"+job\r\n"


@pytest.mark.parametrize("turns", range(4))
def test_a_connection_accepted_during_the_takeover_is_not_left_hanging(turns):
    async def take_over(listener):
        relay = Relay(None, Settings(), clients=10)
        await relay.open([listener])
        with socket.create_connection(listener.getsockname(), WAIT_S) as client:
            client.shutdown(socket.SHUT_WR)
            client.setblocking(False)
            for _ in range(turns):
                await asyncio.sleep(0)
            relay.close()
            with suppress(BlockingIOError):
                listener.accept()[0].close()
            end = asyncio.get_running_loop().sock_recv(client, 1)
            return await asyncio.wait_for(end, WAIT_S)

    # As during a takeover: no collection closes a socket that asyncio has dropped.
    with socket.create_server((HOST, 0)) as listener, gc_paused():
        listener.setblocking(False)
        assert asyncio.run(take_over(listener)) == b""


@pytest.mark.parametrize("request_", [b"", PING])
@pytest.mark.parametrize("resets", [False, True])
def test_a_client_that_has_left_leaves_no_cycle(request_: bytes, resets: bool) -> None:
    async def own(reader: StreamReader, writer: StreamWriter) -> None:
        writer.write(GREETING + b"+PONG\r\n")
        await reader.read()
        writer.close()

    async def until_tasks(*, others: bool) -> None:
        while (len(asyncio.all_tasks()) > 1) != others:
            await asyncio.sleep(0)

    async def visit(address: tuple[str, int]) -> None:
        reader, writer = await asyncio.open_connection(*address)
        writer.write(request_)
        await (reader.readline() if request_ else until_tasks(others=True))
        linger = socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0)
        writer.get_extra_info("socket").setsockopt(*linger)
        writer.close()
        await until_tasks(others=False)
        for _ in range(5):  # Turns of the loop, in which the transports close.
            await asyncio.sleep(0)

    async def run(here: socket.socket) -> None:
        store: Any = SimpleNamespace(secret=SECRET, node=NODE)
        relay = Relay(store, Settings(), 10)
        await relay.open([here])
        owner = await asyncio.start_server(own, HOST, 0)
        async with asyncio.timeout(WAIT_S), owner:
            relay.follow(Primary(*owner.sockets[0].getsockname()))
            with no_cycles():
                await visit(here.getsockname())
        relay.close()

    with (
        socket.create_server((HOST, 0)) as here,
        asyncio.Runner(loop_factory=Loop) as runner,
    ):
        runner.run(run(here))
