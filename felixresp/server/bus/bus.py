"""A shard's end of the bus between the shards.

It passes on what is published here, once that is durable, and publishes what arrives.
It also confirms a change of users once all shards have that change.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final, cast

from felixresp.protocol.encoder import encode
from felixresp.protocol.preamble import BUS, GREETING, make_preamble
from felixresp.protocol.reply import Error, Push, Reply
from felixresp.server.bus.frames import Frame, read_frame
from felixresp.server.bus.peer_link import (
    BUFFER_BYTES_MAX,
    PeerLink,
    Published,
    is_by_slot,
    size_bytes,
)
from felixresp.server.bus.settings_sync import dump_settings, take_settings
from felixresp.server.bus.user_sync import UserSync
from felixresp.server.net.hosts import own_address
from felixresp.server.net.output import Output, Transport
from felixresp.shard_map import OwnShard, name_shards
from felixresp.storage.shared import SharedStore

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection
    from felixresp.server.server import Server

# How long a starting shard waits for another's answer. If none answers, a failover
# takes this much longer.
_START_S: Final = 0.5
# The same wait with a data directory, which stores no settings: the shard can get them
# only from the others.
_RESTART_S: Final = 10.0
# The wait for all shards to confirm a change of users: as long as the router holds a
# request.
_CONFIRM_S: Final = 4.0
# The longest that a subscription's reply waits for a silent shard.
_EVENTS_S: Final = 1.0
_DRAIN_S: Final = 0.2  # How long a stopping shard waits to send its last messages.
_RECHECK_S: Final = 0.05


class _HeldMessages:
    """A stand-in transport that makes messages wait for their commit, as replies do.

    An Output holds one byte for each message, and writes that byte here once the commit
    is durable. Each byte releases one message.
    """

    def __init__(self, release: Callable[[Published], None]) -> None:
        self.messages: deque[Published] = deque()
        self.bytes = 0
        self._release = release

    def write(self, data: bytes) -> None:
        for _ in data:
            message = self.messages.popleft()
            self.bytes -= size_bytes(message)
            self._release(message)

    def get_write_buffer_size(self) -> int:
        return 0

    def is_closing(self) -> bool:
        return False


class Bus:
    def __init__(self, server: Server, shard: OwnShard) -> None:
        self._server = server
        self._shard = shard
        self._users = UserSync(server, shard.id)
        self._links: dict[int, PeerLink] = {}
        self._answered = asyncio.Event()
        self._tasks: set[asyncio.Task[None]] = set()
        self._held = _HeldMessages(self._release)
        dataset = server.dataset
        self._loses_settings = not isinstance(dataset.store, SharedStore)

        self._output = Output(
            Transport(self._held),
            dataset.committer,
            dataset.read_slice,
            lambda: None,
        )

        server.pushes.to_other_shards = self._send
        shard.is_down = lambda id_: id_ in self._links and self._links[id_].is_down

    async def start(self) -> None:
        """Connect to the other shards, and get their users and settings.

        This runs before any client is served. One answer is enough, as a shard answers
        only after it has caught up in the same way.
        """
        self._shard.on_map.append(self._follow_map)
        self._follow_map()

        links, loses_settings = self._links.values(), self._loses_settings
        await self._wait_until(
            lambda: (
                any(link.users_version is not None for link in links)
                or all(
                    link.is_absent if loses_settings else link.has_failed
                    for link in links
                )
            ),
            _RESTART_S if loses_settings else _START_S,
        )

    async def stop(self) -> None:
        links = self._links.values()
        await self._wait_until(lambda: all(link.is_drained for link in links), _DRAIN_S)

        self._shard.on_map.remove(self._follow_map)
        for link in links:
            link.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await asyncio.sleep(0)  # Let the loop close the sockets of the cancelled tasks.

    def _follow_map(self) -> None:
        """Keep a link to the current primary of each other shard in the map."""
        server, own = self._server, self._shard
        for shard in own.map.shards:
            if shard.id == own.id:
                continue

            if shard.id not in self._links:
                self._links[shard.id] = PeerLink(
                    shard.id,
                    self._users,
                    make_preamble(own.secret, b"-", BUS, b"-", b"-"),
                    server.certificates,
                    self._on_answer,
                )

            address = None
            for first in shard.processes[:1]:
                host = own.map.host_of(shard, own_address(server.settings.bind))
                address = host, first.port
            self._links[shard.id].follow(address, is_local=own.map.is_local(shard))

        server.channels.has_other_shards = bool(self._links)
        self._note_event_interest()

    def _on_answer(self, answer: Frame | None) -> None:
        if answer is not None and answer.settings:
            take_settings(self._server, self._shard, answer.settings)
        self._answered.set()

    def _note_event_interest(self) -> None:
        wanted = any(link.wants_events for link in self._links.values())
        self._server.channels.other_shards_want_events = wanted

    async def _wait_until(
        self, condition: Callable[[], bool], timeout_s: float
    ) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not condition():
                    self._answered.clear()
                    await self._answered.wait()

    def _track_task(self, task: asyncio.Task[None]) -> None:
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    # --- sending

    def _send(self, push: Push) -> None:
        message = cast("Published", push.items)
        if self._held.bytes + size_bytes(message) > BUFFER_BYTES_MAX:
            for link in self._links.values():
                link.log_overflow()
            return

        self._held.messages.append(message)
        self._held.bytes += size_bytes(message)
        self._output.put(b".")
        self._server.turn.at_end(self._output.flush)

    def _release(self, message: Published) -> None:
        target = None
        if is_by_slot(message):
            target = self._shard.map.slot_ids[int(message[2])]

        for id_, link in self._links.items():
            if target in (None, id_):
                link.send(message)

    def drop_held(self) -> None:
        """Drop the held messages, as the store has lost the changes they wait for."""
        self._output.drop()
        self._held.messages.clear()
        self._held.bytes = 0

    def ask_for_events(self, connection: Connection) -> None:
        """Hold a subscription's reply until the other shards send keyspace events.

        A shard that does not answer is not waited for: it sends them by default when it
        starts.
        """
        links, release_replies = self._links.values(), connection.output.put_later()

        def all_send() -> bool:
            return all(
                link.sends_events
                or link.users_version is None
                or link.silent_s >= _EVENTS_S
                for link in links
            )

        async def wait() -> None:
            for link in links:
                link.wake()
            await self._wait_until(all_send, _EVENTS_S)
            release_replies(b"")

        self._track_task(asyncio.create_task(wait()))

    def confirm_users(self, connection: Connection, reply: Reply) -> None:
        """Send ``reply`` once all shards have this shard's users, or else an error."""
        send, resp = connection.output.put_later(), connection.resp
        self._track_task(asyncio.create_task(self._confirm(send, reply, resp)))

    async def _confirm(
        self, send: Callable[[bytes], None], reply: Reply, resp: int
    ) -> None:
        version = self._users.version

        def behind() -> list[int]:
            links = self._links.items()
            return [id_ for id_, link in links if (link.users_version or 0) < version]

        for link in self._links.values():
            link.wake()

        await self._wait_until(lambda: not behind(), _CONFIRM_S)
        if behind():
            reply = Error(_users_not_confirmed(name_shards(behind())))
        send(encode(reply, resp))

    # --- receiving

    def accept(self, connection: Connection) -> asyncio.StreamReader:
        """Take over another shard's connection, which is no client. The caller feeds
        its input to the returned reader."""
        reader = asyncio.StreamReader()
        self._track_task(asyncio.create_task(self._receive(reader, connection)))
        return reader

    async def _receive(
        self, reader: asyncio.StreamReader, connection: Connection
    ) -> None:
        """Apply and answer another shard's frames, until its connection ends."""
        server, transport = self._server, connection.transport
        server.forget(connection)
        transport.write(GREETING)
        settings = dump_settings(self._shard) if self._loses_settings else b""

        try:
            with suppress(OSError):
                while True:
                    frame = await read_frame(reader)
                    self._users.take(frame)
                    link = self._links.get(frame.sender)
                    if link is not None and link.wants_events != frame.wants_events:
                        link.wants_events = frame.wants_events
                        self._note_event_interest()

                    words = iter(frame.messages)
                    for channel, text in zip(words, words, strict=False):
                        server.channels.receive(channel, text)
                    words = iter(frame.shard_messages)
                    for channel, text in zip(words, words, strict=False):
                        server.channels.publish_shard(channel, text)
                    server.pushes.deliver()

                    await self._until_serving(reader)
                    answer = self._users.frame_for(frame.users_version, [])
                    transport.write(bytes(answer._replace(settings=settings)))
                    settings = b""
        finally:
            transport.abort()

    async def _until_serving(self, reader: asyncio.StreamReader) -> None:
        """Wait while this primary's lease is in doubt.

        It serves nobody meanwhile, so the other shards must get no answer, and count it
        as down.
        """
        lease = self._server.primary_lease
        while lease is not None and lease.recheck_ms and not reader.at_eof():
            await asyncio.sleep(_RECHECK_S)


def _users_not_confirmed(shards: bytes) -> bytes:
    return (
        b"ERR not confirmed by %b, but by all others: a shard takes the change of users"
        b" as soon as it reaches another one" % shards
    )
