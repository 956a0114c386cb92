"""A client that keeps a cache by the rules of the protocol reads what others read."""

from __future__ import annotations

import random
import re
import select
import socket
from typing import Any

import hiredis
import pytest

from felixresp.commands import tracking
from felixresp.config import Settings
from felixresp.server.server import Server
from tests.server.running import RunningServer
from tests.support.memory_store import Deferred, MemoryStore
from tests.support.seeds import SEED
from tests.support.server_process import HOST
from tests.support.waiting import Deadline
from tests.support.wire import REPLY_TIMEOUT_S, Refused

pytestmark = pytest.mark.slow(everywhere=True)

Words = tuple[str | int, ...]

STEPS = 500
KEYS = "abcd"


class Client:
    """It speaks RESP3, and keeps nothing."""

    def __init__(self, running: RunningServer, protocol: int = 3) -> None:
        self._socket = socket.create_connection((HOST, running.port), REPLY_TIMEOUT_S)
        self._reader = hiredis.Reader(replyError=Refused)
        self.call("HELLO", protocol)

    def call(self, *words: str | int) -> Any:
        self._socket.sendall(hiredis.pack_command(tuple(map(str, words))))
        while True:
            reply = self._reader.gets()
            if isinstance(reply, hiredis.PushNotification):
                self.hear(reply)
            elif isinstance(reply, Refused):
                return str(reply)
            elif reply is not False:
                return reply
            else:
                data = self._socket.recv(65536)
                assert data
                self._reader.feed(data)

    def has_message(self) -> bool:
        return bool(select.select([self._socket], [], [], 0)[0])

    def next_message(self) -> Any:
        """What it is told unasked, without a request that makes the server look."""
        while (message := self._reader.gets()) is False:
            self._reader.feed(self._socket.recv(65536))
        return message

    def hear(self, message: list[Any]) -> None:
        raise AssertionError(message)

    def close(self) -> None:
        self._socket.close()


class CachingClient(Client):
    """It keeps each reply until it is told that one of its keys has changed."""

    def __init__(self, running: RunningServer, *options: str | int) -> None:
        super().__init__(running)
        self.kept: dict[Words, Any] = {}
        self.hits = 0
        self.opts_in = "OPTIN" in options
        assert self.call("CLIENT", "TRACKING", "ON", *options) == b"OK"

    def hear(self, message: list[Any]) -> None:
        kind, keys = message
        assert kind == b"invalidate"
        gone = None if keys is None else {key.decode() for key in keys}
        for words in list(self.kept):
            if gone is None or not gone.isdisjoint(map(str, words)):
                del self.kept[words]

    def listen(self) -> None:
        self.call("PING")

    def read(self, *words: str | int) -> Any:
        """From the cache, if it is there; what was sent before is heard first."""
        self.listen()
        if words in self.kept:
            self.hits += 1
            return self.kept[words]
        if self.opts_in:
            self.call("CLIENT", "CACHING", "YES")
        reply = self.kept[words] = self.call(*words)
        return reply


class RedirectingClient(CachingClient):
    """It speaks RESP2, and another connection hears what has changed."""

    def __init__(self, running: RunningServer) -> None:
        self._ear = Client(running, protocol=2)
        number = self._ear.call("CLIENT", "ID")
        self._ear.call("SUBSCRIBE", "__redis__:invalidate")
        super().__init__(running, "REDIRECT", number)
        self.call("HELLO", 2)

    def listen(self) -> None:
        reply = self._ear.call("PING")
        while reply != [b"pong", b""]:
            kind, channel, keys = reply
            assert (kind, channel) == (b"message", b"__redis__:invalidate")
            self.hear([b"invalidate", keys])
            reply = self._ear.next_message()

    def close(self) -> None:
        super().close()
        self._ear.close()


def some_read(dice: random.Random) -> Words:
    key, other = dice.choice(KEYS), dice.choice(KEYS)
    return dice.choice(
        (
            ("GET", key),
            ("MGET", key, other),
            ("STRLEN", key),
            ("EXISTS", key, other),
            ("TYPE", key),
            ("XLEN", key),
            ("XRANGE", key, "-", "+"),
            ("XPENDING", key, "g"),
        )
    )


def some_write(dice: random.Random) -> Words:
    key, other, number = dice.choice(KEYS), dice.choice(KEYS), dice.randrange(1000)
    return dice.choice(
        (
            ("SET", key, number),
            ("SET", key, number, "PX", dice.randint(1, 5)),
            ("MSET", key, number, other, number),
            ("APPEND", key, number),
            ("INCR", key),
            ("DEL", key, other),
            ("RENAME", key, other),
            ("COPY", key, other, "REPLACE"),
            ("XADD", key, "*", "f", number),
            ("XADD", key, "*", "f", number),
            ("XTRIM", key, "MAXLEN", 2),
            ("XGROUP", "CREATE", key, "g", 0, "MKSTREAM"),
            ("XREADGROUP", "GROUP", "g", "me", "COUNT", 1, "STREAMS", key, ">"),
            ("XGROUP", "SETID", key, "g", 0),
            ("XGROUP", "DESTROY", key, "g"),
            ("PEXPIREAT", key, 1),
            ("MOVE", key, 1),
            ("SWAPDB", 0, 1),
            ("FLUSHDB",),
            ("FLUSHALL",),
        )
    )


def change_something(dice: random.Random, writers: list[Client]) -> None:
    writer = dice.choice(writers)
    if dice.random() < 0.8:
        writer.call(*some_write(dice))
        return
    writer.call("MULTI")
    for _ in range(dice.randint(1, 4)):
        writer.call(*dice.choice((some_read, some_write))(dice))
    writer.call("EXEC")


@pytest.mark.parametrize(
    ("option", "store"),
    [
        ("NOLOOP", "memory late"),
        pytest.param("OPTIN", "memory", marks=pytest.mark.slow),
        pytest.param("OPTOUT", "journal", marks=pytest.mark.slow),
        pytest.param("BCAST", "memory late", marks=pytest.mark.slow),
        pytest.param("REDIRECT", "memory late", marks=pytest.mark.slow),
    ],
    indirect=["store"],
)
def test_a_cache_answers_what_the_server_answers(
    running: RunningServer, option: str
) -> None:
    dice = random.Random(SEED)
    plain = Client(running)
    client = (
        RedirectingClient(running)
        if option == "REDIRECT"
        else CachingClient(running, option)
    )
    writers = [plain, Client(running), CachingClient(running)]
    if option != "NOLOOP":  # It would have to know what its own changes do.
        writers.append(client)

    for _ in range(STEPS):
        if dice.random() < 0.3:
            change_something(dice, writers)
        words = some_read(dice)
        kept, now = client.read(*words), plain.call(*words)
        deadline = Deadline()
        while kept != now:  # A key expired in between: then the client hears of it.
            deadline.check()
            assert client.read(*words) != kept, words
            kept, now = client.read(*words), plain.call(*words)

    assert client.hits > STEPS / 10
    for each in {*writers, client}:
        each.close()


def test_a_key_that_expires_is_told_unasked(running: RunningServer) -> None:
    client = CachingClient(running)
    for key in (f"k{number}" for number in range(100)):
        client.call("SET", key, "v", "PX", 50)
        if client.call("GET", key) == b"v":  # On a busy machine it may have expired.
            break

    assert client.next_message() == [b"invalidate", [key.encode()]]
    client.close()


def test_a_message_leaves_when_its_change_is_on_the_disk() -> None:
    store = MemoryStore(Settings(), deferred=Deferred())
    with RunningServer(store) as running:
        client, writer = CachingClient(running), running.connect()
        client.read("GET", "k")
        done = running.look(lambda server: server.statistics.total)

        writer.send("SET", "k", "v")
        running.until_processed(done + 1)
        assert not client.has_message()

        running.look(lambda _: store.finish(1))
        assert client.next_message() == [b"invalidate", [b"k"]]
        client.close()


def test_what_was_read_is_forgotten_when_it_is_too_much(
    running: RunningServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tracking, "_BYTES_MAX", 10_000)
    client, other = CachingClient(running), CachingClient(running)
    for number in range(100):
        client.read("GET", f"{number:0500}")

    client.call("PING")
    assert len(client.kept) == 20  # It was told of those that are forgotten.
    assert ("GET", f"{99:0500}") in client.kept
    assert running.look(readers) == len(client.kept)
    other.read("GET", f"{99:0500}")  # Another reader takes room too.
    client.call("PING")
    assert len(client.kept) == 19
    client.read("GET", "k" * 10_001)
    client.call("PING")
    assert client.kept == {}
    client.close()
    other.close()


def test_only_so_many_keys_are_remembered(running: RunningServer) -> None:
    client, other = CachingClient(running), CachingClient(running)
    for number in range(300):
        client.read("GET", number)
    other.read("GET", 299)
    other.read("GET", 0)
    assert running.look(readers) == 300

    client.call("CONFIG", "SET", "tracking-table-max-keys", 10)
    client.read("GET", "a")
    assert running.look(readers) == 201  # A smaller table is not made at one stroke.
    client.read("GET", "b")
    client.read("GET", "c")
    client.call("PING")
    other.call("PING")

    assert running.look(readers) == 10
    assert {key for _, key in client.kept} == {*range(293, 300), "a", "b", "c"}
    assert set(other.kept) == {("GET", 299)}
    client.call("CONFIG", "SET", "tracking-table-max-keys", 0)
    for number in range(300):
        client.read("GET", number)
    assert running.look(readers) == 303
    client.close()
    other.close()


def test_after_a_reload_nothing_is_cached(running: RunningServer) -> None:
    client = CachingClient(running)
    client.read("GET", "k")

    client.call("DEBUG", "RELOAD")
    client.call("PING")

    assert client.kept == {}
    client.close()


def test_who_has_gone_leaves_nothing(running: RunningServer) -> None:
    clients = [CachingClient(running) for _ in range(3)]
    for client in clients:
        client.read("GET", "k")
    assert running.look(readers) == 1

    clients[0].call("CLIENT", "TRACKING", "OFF")
    clients[1].call("RESET")
    clients[2].close()

    running.until(lambda server: not server.tracker.clients)
    assert running.look(readers) == 0
    clients[0].close()
    clients[1].close()


def readers(server: Server) -> int:
    return server.tracker.key_count


def test_a_cache_given_up_in_a_transaction_hides_no_change(
    running: RunningServer,
) -> None:
    before = CachingClient(running)
    before.call("MULTI")
    before.call("SET", "k", "1")
    before.call("CLIENT", "TRACKING", "OFF")
    before.call("EXEC")

    client = CachingClient(running)
    client.read("GET", "k")
    before.call("SET", "k", "2")

    assert client.read("GET", "k") == b"2"
    before.close()
    client.close()


def test_info_counts_caches_and_what_is_in_them(running: RunningServer) -> None:
    clients = [CachingClient(running) for _ in range(2)]
    for client in clients:
        client.read("MGET", "a", "b")
    clients[0].read("GET", "c")
    clients.append(CachingClient(running, "BCAST", "PREFIX", "x", "PREFIX", "y"))
    clients.append(CachingClient(running, "BCAST", "PREFIX", "x"))

    assert tracked(clients[0]) == {"clients": 4, "keys": 3, "items": 5, "prefixes": 2}
    clients[0].call("SET", "a", "1")
    assert tracked(clients[0]) == {"clients": 4, "keys": 2, "items": 3, "prefixes": 2}
    clients[0].call("FLUSHALL")
    assert tracked(clients[0]) == {"clients": 4, "keys": 0, "items": 0, "prefixes": 2}
    for client in clients:
        client.close()


def tracked(client: Client) -> dict[str, int]:
    found = re.findall(
        r"tracking_(?:total_)?(\w+):(\d+)", client.call("INFO", "everything").decode()
    )
    return {name: int(count) for name, count in found}


def test_who_gave_its_cache_up_in_a_transaction_hears_of_others_again(
    running: RunningServer,
) -> None:
    client, other = CachingClient(running, "NOLOOP"), Client(running)
    client.call("MULTI")
    client.call("SET", "k", "1")
    client.call("CLIENT", "TRACKING", "OFF")
    client.call("EXEC")

    client.call("CLIENT", "TRACKING", "ON", "NOLOOP")
    client.read("GET", "k")
    other.call("SET", "k", "2")

    assert client.read("GET", "k") == b"2"
    client.close()
    other.close()
