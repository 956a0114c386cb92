"""One connection's queue, on a transport that takes everything at once."""

from __future__ import annotations

import asyncio
import weakref

import pytest

from felixresp.config import MiB, Settings
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.nodes import Slice
from felixresp.protocol.encoder import encode_parts
from felixresp.server.group_commit import Committer
from felixresp.server.net.output import Output, Transport
from felixresp.server.turn import Turn
from tests.storage.harness import MemoryHarness
from tests.support.memory_store import MemoryStore
from tests.support.waiting import Deadline

REPLY_BYTES = 8 * MiB


class UnboundedTransport(asyncio.Transport):
    """Never full."""

    def __init__(self) -> None:
        super().__init__()
        self.data = bytearray()
        self.closed = False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.data += data

    def get_write_buffer_size(self) -> int:
        return 0

    def is_closing(self) -> bool:
        return self.closed

    def close(self) -> None:
        self.closed = True


def long_reply() -> list[bytes | Slice]:
    keyspace = Keyspace(Settings())
    stream = keyspace.create_stream(0, b"s")
    for number in range(1, REPLY_BYTES // 1024 + 1):
        stream.append(number << 64, [b"f", b"v" * 1024])
    _, parts = stream.range(0, 2**128 - 1, None, reverse=False)
    return parts


def test_a_reply_that_a_fast_client_drains_lets_others_have_their_turns() -> None:
    async def scenario() -> tuple[list[int], bytes]:
        loop = asyncio.get_running_loop()
        store = MemoryStore(Settings())
        committer = Committer(store, Settings(), loop, Turn(loop), print)
        transport = UnboundedTransport()
        output = Output(Transport(transport), committer, Slice.bytes, lambda: None)
        output.put_parts(long_reply(), ())
        output.put(b"+PONG\r\n")
        output.close()

        sizes = [len(transport.data)]
        deadline = Deadline()
        while not transport.closed:
            deadline.check()
            await asyncio.sleep(0)  # the others' turn
            sizes.append(len(transport.data))
        return sizes, bytes(transport.data)

    sizes, data = asyncio.run(scenario())

    steps = [after - before for before, after in zip([0, *sizes], sizes, strict=False)]
    assert max(steps) < 2 * MiB
    assert len(steps) > REPLY_BYTES // (2 * MiB)
    expected = [
        part if isinstance(part, bytes) else part.bytes() for part in long_reply()
    ]
    assert data == b"".join(expected) + b"+PONG\r\n"


def test_after_a_commit_workers_get_their_entries_before_others_are_answered() -> None:
    async def scenario() -> list[bytes]:
        loop = asyncio.get_running_loop()
        store, transport = MemoryStore(Settings()), UnboundedTransport()
        committer = Committer(store, Settings(), loop, Turn(loop), print)
        committer.watermark = committer.open_seq
        harness = MemoryHarness(Settings())
        harness.open()
        harness.append()
        handout = harness.group().pending[harness.poll()[0]]
        for name in b"producer", b"worker-1", b"reader", b"acker", b"worker-2":
            output = Output(Transport(transport), committer, Slice.bytes, lambda: None)
            claims = [handout] if name.startswith(b"worker") else []
            output.put_parts([name, b" "], claims)
        store.on_durable(committer.watermark)
        return bytes(transport.data).split()

    order = asyncio.run(scenario())

    assert order == [b"worker-1", b"worker-2", b"acker", b"reader", b"producer"]


def test_a_client_that_leaves_is_freed_although_its_commit_never_ends() -> None:
    async def scenario() -> None:
        loop = asyncio.get_running_loop()
        store, transport = MemoryStore(Settings()), UnboundedTransport()
        committer = Committer(store, Settings(), loop, Turn(loop), print)
        output = Output(Transport(transport), committer, Slice.bytes, lambda: None)
        for _ in range(2):
            committer.watermark += 1
            output.put(b"+OK\r\n")
        kept = weakref.ref(transport)

        output.drop()
        del output, transport

        assert kept() is None

    asyncio.run(scenario())


@pytest.mark.slow
def test_a_large_string_is_not_copied_for_each_place_in_a_reply() -> None:
    async def scenario() -> tuple[set[int], bytes]:
        loop = asyncio.get_running_loop()
        committer = Committer(
            MemoryStore(Settings()), Settings(), loop, Turn(loop), print
        )
        transport, parts = UnboundedTransport(), list[object]()
        output = Output(Transport(transport), committer, Slice.bytes, lambda: None)
        encode_parts([value] * 1000, 2, parts)

        output.pause()
        output.put_parts(parts, ())
        kept = [part for held in output._queue for part in held.parts]
        output.resume()
        output.close()
        deadline = Deadline()
        while not transport.closed:
            deadline.check()
            await asyncio.sleep(0)
        return {id(part) for part in kept if part == value}, bytes(transport.data)

    value = b"v" * 100_000

    kept, data = asyncio.run(scenario())

    assert kept == {id(value)}
    assert data == b"*1000\r\n" + b"$100000\r\n%b\r\n" % value * 1000
