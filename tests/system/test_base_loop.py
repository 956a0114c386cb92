"""A stream whose write has failed is freed without a garbage collection."""

import asyncio
import socket

import pytest

from felixresp.system.base_loop import BaseLoop, SuppressStored
from tests.support.cycles import no_cycles


@pytest.mark.parametrize("drains", [False, True])
def test_a_broken_pipe_leaves_no_cycle(drains):
    async def write():
        here, there = socket.socketpair()
        reader, writer = await asyncio.open_connection(sock=here)
        there.close()
        writer.write(b"late")
        for _ in range(5):  # Turns of the loop, in which the transport closes.
            await asyncio.sleep(0)
        assert isinstance(reader.exception(), BrokenPipeError)
        if drains:
            with SuppressStored(OSError):
                await writer.drain()

    async def run():
        with no_cycles():
            await write()

    with asyncio.Runner(loop_factory=BaseLoop) as runner:
        runner.run(run())
