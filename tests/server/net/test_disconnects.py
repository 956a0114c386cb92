"""Clients that do anything, in any order, and vanish in the middle of it.

Nothing of them may stay behind, and a crash at any time leaves what memory has.
"""

from __future__ import annotations

import random
import re
import socket
import struct
import threading
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import pytest

from felixresp.config import Settings
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.stream import Stream
from felixresp.server.net.connection import Connection
from felixresp.server.server import Server
from felixresp.storage.local.store import JournalStore
from tests.server.running import RunningServer
from tests.support.seeds import SEED
from tests.support.snapshots import copy_directory
from tests.support.state import describe

CLIENTS = 8
LIVES = 15  # connections of each client, one after the other
RESET_AT_ONCE = struct.pack("ii", 1, 0)  # SO_LINGER: no orderly end
SETTINGS = {
    "journal_segment_bytes": 1 << 20,
    "checkpoint_bytes": 100_000,
    "cache_max_bytes": 1 << 20,
    "group_visibility_timeout_ms": 30,
}
# "#" is a digit of 1 to 3, "@" a large value: long ranges are read as they are sent.
COMMANDS = """
SET k# v                                GET k#                      DEL k#
APPEND k# x                             SETRANGE k# 100000 x        MGET k1 k2 k3
PEXPIRE k# 3                            PEXPIRE s# 20               RENAME s# s#
XADD s# * f @                           XADD s# IDMP p# i# * f v    XRANGE s# - +
XADD s# MAXLEN 20 ACKED * f @           XTRIM s# MAXLEN 3 DELREF    XDELEX s# DELREF IDS 1 1-1
XGROUP CREATE s# g 0 MKSTREAM           XGROUP DESTROY s# g         XGROUP CONFIG SET s# g mode redis
XGROUP PAUSE s# g                       XGROUP RESUME s# g          XNACK s# g FAIL IDS 1 1-1
XREADGROUP GROUP g c# BLOCK 20 STREAMS s# >                         XAUTOCLAIM s# g c# 0 0
XREADGROUP GROUP g c# BLOCK 0 STREAMS s# >                          XPOLL s# g c# BLOCK 10
XREADGROUP GROUP g c# BLOCK 0 CLAIM 5 STREAMS s# >                  XREAD BLOCK 0 STREAMS s1 s2 $ $
COPY s# s# REPLACE                      COPY k# s# REPLACE          COPY s# t# DB 1
MOVE s# 1                               SWAPDB 0 1                  SELECT 1
MULTI                                   EXEC                        DISCARD
WATCH k# s#                             UNWATCH                     SELECT 0
SUBSCRIBE c#                            UNSUBSCRIBE                 PUBLISH c# m
PSUBSCRIBE c* __key*                    PUNSUBSCRIBE                CLIENT KILL TYPE pubsub
CLIENT REPLY OFF                        CLIENT REPLY ON             CLIENT REPLY SKIP
CLIENT PAUSE 5 WRITE                    CLIENT PAUSE 5              CLIENT UNPAUSE
HELLO 3                                 HELLO 2                     RESET
MONITOR                                 INFO everything             CLIENT UNBLOCK # ERROR
SAVE                                    BGSAVE                      WAITAOF 1 0 0
DEBUG RELOAD                            DEBUG SLEEP 0.001           QUIT
"""  # noqa: E501
LINES = re.split(r"\n|  +", COMMANDS.strip())


def live(port: int, dice: random.Random) -> None:
    with socket.create_connection(("127.0.0.1", port)) as client:
        client.settimeout(0.02)
        with suppress(ConnectionError):
            for _ in range(dice.randrange(1, 40)):
                lines = dice.choices(LINES, k=dice.choice((1, 1, 9)))
                request = "".join(f"{line}\r\n" for line in lines)
                request = request.replace("#", str(dice.randrange(1, 4)))
                client.sendall(request.replace("@", "v" * 20_000).encode())
                with suppress(TimeoutError):
                    if dice.random() < 0.7 and not client.recv(65536):
                        return
        if dice.random() < 0.5:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_AT_ONCE)


def left_behind(server: Server) -> dict[str, int]:
    keyspace = server.dataset.keyspace
    channels, waiters = server.channels, server.waiters
    values = [value for database in keyspace.databases for value in database.values()]
    nodes = [node for v in values if isinstance(v, Stream) for node in v.nodes]
    return {
        "waiters": waiters.count + waiters.key_count + waiters._claiming,
        "watches": len(keyspace.watches.versions) + len(keyspace.watches._watchers),
        "patterns": len(channels._matchers),
        "listeners": sum(map(len, channels._subscribers.values())),
        "monitors": len(server.monitors),
        "caches": len(server.tracker.clients),
        "pins": sum(node.pins for node in nodes),
    }


def load_all(store: JournalStore, keyspace: Keyspace) -> None:
    for database in keyspace.databases:
        for value in database.values():
            if isinstance(value, Stream):
                groups = value.groups.values()
                store.read_groups([group for group in groups if not group.resident])
                store.read(value, [node for node in value.nodes if not node.resident])


@pytest.mark.slow
def test_clients_that_vanish_leave_nothing_but_what_they_wrote(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    store, copy = (
        JournalStore(tmp_path / "data", Settings(**SETTINGS)),
        tmp_path / "copy",
    )

    def clients(number: int) -> None:
        dice = random.Random(SEED + number)
        for _ in range(LIVES):
            live(running.port, dice)

    def crash(server: Server) -> tuple[int, object]:
        server.dataset.committer.commit()
        load_all(store, server.dataset.keyspace)
        copy_directory(tmp_path / "data", copy)
        now_ms = server.clock.now_ms()
        return now_ms, describe(server.dataset.keyspace, now_ms)["keys"]

    with RunningServer(store, notify_keyspace_events="KEA", **SETTINGS) as running:
        threads = [threading.Thread(target=clients, args=(n,)) for n in range(CLIENTS)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        running.until(lambda server: not server.connections() and not server.pause)
        left = running.look(left_behind)
        now_ms, kept = running.look(crash)
        assert not running.deaths
    recovered, found = JournalStore(copy, Settings(**SETTINGS)), Keyspace(Settings())
    recovered.open(found)
    load_all(recovered, found)
    recovered.close()

    assert not any(left.values()), left
    assert describe(found, now_ms)["keys"] == kept
    assert "Traceback" not in capfd.readouterr().err


def test_what_a_client_held_in_memory_is_free_when_it_is_gone(
    running: RunningServer,
) -> None:
    def clients(server: Server) -> Sequence[Connection]:
        return server.connections()[1:]

    stays, reads_nothing = running.connect(), running.connect_raw(received_bytes=4096)
    stays.call("SET", "k", b"v" * 8_000_000)
    reads_nothing.sendall(b"GET k\r\nMULTI\r\nPING\r\n")
    running.until(lambda server: any(c.queued for c in clients(server)))
    [gone] = running.look(clients)
    assert gone.output.size_bytes() > 1_000_000

    reads_nothing.close()
    running.until(lambda server: not clients(server))

    assert gone.output.size_bytes() == 0
    assert gone.queued is None
