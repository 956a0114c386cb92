"""What one server concludes from another's reply."""

import asyncio

import pytest

from felixresp.server.failover.peer_checks import PeerChecks
from felixresp.server.net.connection import PROTECTED, TOO_MANY_CLIENTS
from tests.support.server_process import HOST


@pytest.mark.parametrize(
    ("reply", "answers"), [(PROTECTED, True), (TOO_MANY_CLIENTS, False)]
)
def test_a_server_that_serves_only_its_own_machine_is_alive(reply, answers):
    async def answer(reader, writer):
        await reader.readline()
        writer.write(reply)
        writer.close()

    async def ask():
        async with await asyncio.start_server(answer, HOST, 0) as peer:
            return await PeerChecks(None).answers(peer.sockets[0].getsockname())

    assert asyncio.run(ask()) == answers
