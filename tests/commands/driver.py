"""Dispatches requests to a keyspace, without a server.

``Driver.run("SET a 1")`` returns the handler's answer; time stands still unless
a test moves ``now_ms`` and ``wall_ms``.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from typing import Any

from felixresp.commands.channels import Channels
from felixresp.commands.context import (
    Answer,
    Block,
    Client,
    Context,
    Peer,
    Retry,
    StoreSpace,
    Unfinished,
)
from felixresp.commands.dispatch import dispatch
from felixresp.commands.error_texts import NO_CONFIG_FILE, CommandError
from felixresp.commands.operations.statistics import Statistics
from felixresp.commands.ports import PortKind
from felixresp.commands.scripts.scripting import Scripting
from felixresp.commands.table import COMMANDS
from felixresp.commands.tracking import Tracker
from felixresp.commands.users.users import Users
from felixresp.config import Settings
from felixresp.engine.changes import Change
from felixresp.engine.errors import NotResident
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.scheduling.due_entries import append_due
from felixresp.engine.streams.nodes import Node
from felixresp.protocol.reply import Error
from felixresp.server.blocking import Waiters
from felixresp.system.time_zones import find_zone

from .decode import plain

WALL_MS = 1_700_000_000_000
NOW_MS = 1_600_000_000_000


@dataclass(slots=True)
class FakeFile:
    """The ACL file; None while there is none."""

    data: bytes | None = None

    def read(self) -> bytes:
        if self.data is None:
            raise OSError(2, "No such file or directory")
        return self.data

    def write(self, data: bytes) -> None:
        if self.data is None:
            raise OSError(13, "Permission denied")
        self.data = data


@dataclass(slots=True)
class FakeServer:
    """What handlers ask of the server, and what they asked it to do."""

    settings: Settings
    users: Users
    statistics: Statistics
    connected: list[Client] = field(default_factory=list)
    unblocked: list[tuple[int, bool]] = field(default_factory=list)
    loaded: list[NotResident] = field(default_factory=list)
    resets: int = 0
    space: StoreSpace = field(default_factory=StoreSpace)
    active_expiry: bool = True
    saving: bool = False
    saved_s: int = WALL_MS // 1000
    shelf: dict[Node, tuple[bytes, bytes]] = field(default_factory=dict)
    users_file: FakeFile = field(default_factory=FakeFile)
    channels: Channels = field(default_factory=Channels)
    waiters: Waiters = field(default_factory=Waiters)
    tracker: Tracker = field(default_factory=lambda: Tracker([], {}))
    scripting: Scripting = field(default_factory=lambda: Scripting(COMMANDS))
    monitors: Mapping[int, Client] = field(default_factory=dict)
    logged: list[tuple[int, str]] = field(default_factory=list)
    actions: list[str] = field(default_factory=list)
    run_id: str = "a" * 40
    peers: Sequence[Peer] = ()
    memory: Mapping[str, object] = field(default_factory=dict)

    def info(self, _: PortKind) -> Mapping[str, Callable[[], Mapping[str, object]]]:
        memory = {"Memory": lambda: self.memory} if self.memory else {}
        return {
            "Server": lambda: {"redis_version": "8.10.0", "tcp_port": 6379},
            "Clients": lambda: {"connected_clients": len(self.connected)},
            **memory,
            "Commandstats": lambda: {"cmdstat_info": "calls=1"},
        }

    def clients(self) -> Sequence[Client]:
        return self.connected

    def describe(self, client: Client, now_ms: int, _: Sequence[bytes] = ()) -> bytes:
        return b"id=%d age=%d" % (client.id, (now_ms - client.created_ms) // 1000)

    def unblock(self, client_id: int, *, error: bool) -> bool:
        self.unblocked.append((client_id, error))
        return any(c.id == client_id and c.blocked for c in self.connected)

    def reset_statistics(self) -> None:
        self.resets += 1

    def release_memory(self) -> None:
        """There is no store."""

    def random_bytes(self, count: int, /) -> bytes:
        return bytes(at % 256 for at in range(count))

    def while_script_runs(self, caller: Client, took_ms: int) -> None:
        """There is no socket to serve."""

    def log_for_script(self, level: int, text: str) -> None:
        self.logged.append((level, text))

    def log_action(self, line: str) -> None:
        self.actions.append(line)

    def keep_settings(self, texts: Mapping[str, str]) -> None:
        """There is no other server."""

    def rewrite_settings(self) -> None:
        raise CommandError(NO_CONFIG_FILE)

    def load(self, missing: NotResident) -> None:
        self.loaded.append(missing)
        for node in missing.nodes:
            if node in self.shelf:
                node.payload, node.index = self.shelf.pop(node)
        for group in missing.groups:
            group.resident = True


class Driver:
    """A keyspace, a server and one client at hand; ``connect`` makes more."""

    def __init__(self) -> None:
        self.settings = Settings()
        self.keyspace = Keyspace(self.settings)
        self.server = FakeServer(
            self.settings,
            Users(COMMANDS, self.settings),
            Statistics(COMMANDS, self.settings, count(0, 1000).__next__),
        )
        self.now_ms = NOW_MS
        self.wall_ms = WALL_MS
        self.changes: list[Change] = []  # of the last command
        self.client = self.connect()

    def connect(self) -> Client:
        number = len(self.server.connected) + 1
        client = Client(number, self.server.users.initial_user(), NOW_MS)
        client.address = b"127.0.0.1:%d" % (50000 + number)
        client.local_address = b"127.0.0.1:6379"
        self.server.connected.append(client)
        return client

    def require_password(self, password: str) -> None:
        """From the start, so that the client has not signed in."""
        self.settings.requirepass = password
        self.server.users.require_password()
        self.client.user = self.server.users.initial_user()

    def context(self, client: Client | None = None) -> Context:
        context = Context(
            self.keyspace,
            self.settings,
            self.server,
            client or self.client,
            self.server.space,
        )
        context.now_ms = self.now_ms
        context.wall_ms, context.wall_us = self.wall_ms, self.wall_ms * 1000
        return context

    def again(self, line: str, block: object, waiters: int = 1) -> Any:
        """The request that waited runs once more."""
        assert isinstance(block, Block)
        context = self.context()
        context.retry = Retry(block.deadline_ms, block.frozen_ids, waiters)
        return plain(self.run(line, context=context))

    def run(
        self,
        request: str | Sequence[bytes],
        client: Client | None = None,
        context: Context | None = None,
    ) -> Answer:
        """A line is split as a shell would; bytes go as they are."""
        if isinstance(request, str):
            request = [word.encode() for word in shlex.split(request)]
        self.keyspace.now_ms = self.now_ms
        at_most = 1000 if self.server.active_expiry else 0
        self.keyspace.expire_due(self.wall_ms, at_most)
        self.keyspace.take()
        answer = self._dispatch(context or self.context(client), request)
        self.changes = self.keyspace.take()
        return answer

    def _dispatch(self, context: Context, request: Sequence[bytes]) -> Answer:
        """Run it again where nodes are missing or much is left, as the server does."""
        while True:
            try:
                answer = dispatch(context, request)
            except NotResident as missing:
                self.server.load(missing)
                continue
            if not isinstance(answer, Unfinished):
                return answer
            context.unfinished = answer

    def pass_time(self, ms: int = 0) -> None:
        """Move the system's clock, and append all that is due, as the timer does."""
        self.wall_ms += ms
        self.keyspace.expire_due(self.wall_ms, 1000 * self.server.active_expiry)
        while append_due(self.keyspace, self.wall_ms, self.server.load, find_zone):
            pass
        self.changes = self.keyspace.take()

    def chill(self, key: bytes) -> None:
        """Take the stream's sealed nodes out of memory."""
        stream = self.keyspace.stream(0, key)
        assert stream is not None
        stream.seal()
        pages = stream.schedule.pages if stream.schedule else ()
        for node in (*stream.nodes, *(page.node for page in pages)):
            if node.payload is not None and node.index is not None:
                self.server.shelf[node] = node.payload, node.index
                node.evict()

    def error(self, request: str | Sequence[bytes]) -> str:
        """The text of the error that the request must answer."""
        answer = self.run(request)
        assert isinstance(answer, Error), answer
        return answer.text.decode("latin-1")

    def show(self, request: str | Sequence[bytes], **given: Any) -> Any:
        """The answer in plain Python, see decode."""
        return plain(self.run(request, **given))

    def script(self, lines: str) -> None:
        """Requests of which none may answer an error, one a line."""
        for line in lines.strip().splitlines():
            answer = self.run(line.strip())
            assert not isinstance(answer, Error), (line, answer)

    def script_as(self, client: Client, lines: str) -> None:
        own, self.client = self.client, client
        self.script(lines)
        self.client = own
