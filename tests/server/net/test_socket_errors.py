"""A socket operation that has failed is freed without a garbage collection."""

import asyncio
import socket

import pytest

from felixresp.server.net.event_loop import Loop
from tests.support.cycles import no_cycles


@pytest.mark.parametrize(
    ("method", "argument"),
    [("sock_recv", 1), ("sock_sendall", bytes(2**20))],
    ids=["receive", "send"],
)
def test_a_reset_during_a_wait_leaves_no_cycle(method, argument):
    async def wait():
        loop = asyncio.get_running_loop()
        here, there = socket.socketpair()
        here.setblocking(False)
        here.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        here.send(b"unread, so that closing resets")
        loop.call_soon(there.close)
        with here, pytest.raises(ConnectionError):
            await getattr(loop, method)(here, argument)

    async def run():
        with no_cycles():
            await asyncio.create_task(wait())

    with asyncio.Runner(loop_factory=Loop) as runner:
        runner.run(run())
