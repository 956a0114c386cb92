"""The port for clients of Redis Cluster, held against a real node that has all slots.

What other servers add to it is tried in tests/server/failover/test_redirect.py.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

import pytest

from conformance import servers, wire
from felixresp.commands.ports import PortKind
from felixresp.commands.table import COMMANDS
from felixresp.protocol.reply import Error
from felixresp.slots import hash_slot
from tests.commands.driver import Driver
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import until

ID = re.compile(rb"\b[0-9a-f]{40}\b")
ALIKE = """
CLUSTER SLOTS
CLUSTER SHARDS
CLUSTER NODES
CLUSTER REPLICAS x
CLUSTER SLAVES x
CLUSTER LINKS
CLUSTER FOO
CLUSTER NODES x
CLUSTER KEYSLOT
CLUSTER KEYSLOT a{b}c
CLUSTER COUNTKEYSINSLOT 16384
CLUSTER COUNTKEYSINSLOT x
CLUSTER GETKEYSINSLOT 1 -1
CLUSTER GETKEYSINSLOT -1 1
READONLY
READWRITE
READONLY x
ASKING
INFO cluster
CONFIG GET cluster-enabled
SELECT 0
SELECT 1
SELECT 99
SELECT x
SWAPDB 0 1
MOVE {a}1 1
SET {a}1 v
CLUSTER COUNTKEYSINSLOT 15495
CLUSTER GETKEYSINSLOT 15495 1000
CLUSTER GETKEYSINSLOT 15495 0
MGET {a}1 {a}2 {a}3
MGET {a}1 b
MSET a 1 b 2
DEL a b
RENAME a b
COPY a b
COPY {a}1 {a}9 DB 0
XADD a * f v
XREAD STREAMS a b 0 0
XREADGROUP GROUP g c STREAMS a b > >
XREADGROUP GROUP g c STREAMS {q}a {q}b > >
EVAL x 2 a b
WATCH a b
SSUBSCRIBE a b
SPUBLISH a b
OBJECT ENCODING {a}1
MULTI
GET a
GET b
EXEC
EXEC
MULTI
GET a
MGET a b
EXEC
MULTI
SET a b
GET
SET b a
EXEC
WATCH a
WATCH b
MULTI
SELECT 1
SWAPDB 0 1
PING
EXEC
MULTI
EXEC
""".strip().splitlines()


class Both(NamedTuple):
    """The ports of two servers of which each has all slots."""

    real: int
    own: int


@pytest.fixture(scope="module")
def both(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Both]:
    path = servers.authority() or servers.older_server()
    if path is None:
        pytest.skip(servers.MISSING)
    bus, port = free_port(), free_port()
    flags = "--cluster-enabled", "yes", "--cluster-port", str(bus)
    directory = tmp_path_factory.mktemp("data")
    with (
        servers.redis(path, *flags, "--cluster-announce-ip", HOST) as real,
        ServerProcess.start(directory, "--redirect-port", str(port)),
        wire.Connection(HOST, real.port) as connection,
    ):
        connection.call(b"CLUSTER", b"ADDSLOTSRANGE", b"0", b"16383")
        until(lambda: b"cluster_state:ok" in connection.call(b"CLUSTER", b"INFO").text)
        yield Both(real.port, port)


def masked(raw: bytes, port: int) -> bytes:
    """Its own address, IDs, and the times of entries are no other server's."""
    raw = re.sub(rb"@\d+", b"@bus", ID.sub(b"id", raw))
    raw = re.sub(rb"\b%d\b" % port, b"port", raw)  # Not within a time.
    return re.sub(rb"[$=]\d+\r\n(?=id |txt:id )|\d{13}-\d", b"", raw)


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_client_of_redis_cluster_gets_the_same_replies(
    both: Both, protocol: int
) -> None:
    with (
        wire.Connection(HOST, both.real, protocol) as real,
        wire.Connection(HOST, both.own, protocol) as own,
    ):
        for line in ["FLUSHALL", *ALIKE]:
            words = line.encode().split()
            wanted, found = real.call(*words).raw, own.call(*words).raw

            assert masked(found, both.own) == masked(wanted, both.real), line


def test_both_say_of_themselves_that_they_are_a_cluster(both: Both) -> None:
    told = []
    for port in both:
        with wire.Connection(HOST, port) as connection:
            hello = connection.call(b"HELLO", b"2").parts or ()
            server = connection.call(b"INFO", b"server").text.split(b"\r\n")
            about = connection.call(b"CLUSTER", b"INFO").text.split(b"\r\n")
        assert b"tcp_port:%d" % port in server
        mode = [line for line in server if line.startswith(b"redis_mode")]
        told.append(([part.text for part in hello[8:12]], mode, set(about)))

    real, own = told
    assert real[:2] == own[:2]
    assert own[2] <= real[2]


@dataclass(frozen=True, slots=True)
class StandsBy:
    """Another server."""

    id: str
    host: str = "10.0.0.2"
    redirect_port: int = 7000
    sentinel_port: int = 0


@pytest.fixture
def relayed(driver: Driver) -> Driver:
    """Its client, of Redis Cluster, came to a server that stands by."""
    driver.settings.redirect_port = 7000
    driver.server.peers = [StandsBy("b" * 40), StandsBy("c" * 40, redirect_port=0)]
    client = driver.client
    client.local_address = b"10.0.0.1:6379"
    client.port_kind, client.relayed, client.redirected = (
        PortKind.CLUSTER,
        "b" * 40,
        True,
    )
    client.choose_path()
    return driver


MOVED = "MOVED 15495 10.0.0.1:7000"


@pytest.mark.parametrize(
    "line",
    [
        "SET a v",
        "GET a",
        "XADD a * f v",
        "XREAD STREAMS a 0",
        "XREADGROUP GROUP g c STREAMS a >",
        "XACK a g 1-1",
        "XGROUP CREATE a g $",
        "EVAL x 1 a",
        "WATCH a",
    ],
)
def test_keys_are_served_by_the_owner_itself(relayed: Driver, line: str) -> None:
    assert relayed.error(line) == MOVED
    assert relayed.keyspace.size(0) == 0


def test_what_has_no_keys_works_everywhere(relayed: Driver) -> None:
    for line in ("PING", "DBSIZE", "SCAN 0", "PUBLISH a m", "SPUBLISH a m", "EVAL x 0"):
        assert not str(relayed.show(line)).startswith("!MOVED"), line
    assert relayed.show("SSUBSCRIBE a") == ["ssubscribe", "a", 1]
    assert not isinstance(relayed.run("SUNSUBSCRIBE a b"), Error)


def test_a_moved_command_spoils_its_transaction(relayed: Driver) -> None:
    relayed.run("MULTI")

    assert relayed.error("GET a") == MOVED
    assert relayed.error("EXEC").startswith("EXECABORT")


def test_after_readonly_only_writes_are_moved(relayed: Driver) -> None:
    relayed.run("SET a v", client=relayed.connect())
    relayed.run("READONLY")

    assert relayed.show("GET a") == "v"
    assert relayed.error("SET a w") == MOVED
    assert relayed.error("EVAL x 1 a") == MOVED
    relayed.run("MULTI")
    relayed.run("GET a")
    assert relayed.show("EXEC") == ["v"]

    relayed.run("READWRITE")
    assert relayed.error("GET a") == MOVED


def test_reset_ends_readonly(relayed: Driver) -> None:
    relayed.run("READONLY")
    relayed.run("RESET")

    assert relayed.error("GET a") == MOVED


def test_servers_that_stand_by_are_replicas(relayed: Driver) -> None:
    owner, other = "a" * 40, "b" * 40
    lines = [
        f"{owner} 10.0.0.1:7000@0 master - 0 0 0 connected 0-16383",
        f"{other} 10.0.0.2:7000@0 myself,slave {owner} 0 0 0 connected",
    ]

    assert relayed.show("CLUSTER NODES") == "".join(f"{line}\n" for line in lines)
    assert relayed.show(f"CLUSTER REPLICAS {owner}") == lines[1:]
    assert relayed.error(f"CLUSTER REPLICAS {other}").endswith("is not a master")
    assert relayed.show("CLUSTER MYID") == other
    assert relayed.show("CLUSTER SLOTS") == [
        [0, 16383, ["10.0.0.1", 7000, owner, []], ["10.0.0.2", 7000, other, []]]
    ]
    (shard,) = relayed.show("CLUSTER SHARDS")
    assert [node[9:12:2] for node in shard[3]] == [["master", 0], ["replica", 0]]
    assert "cluster_known_nodes:2\r\n" in relayed.show("CLUSTER INFO")
    assert relayed.show("HELLO 2")[8:12] == ["mode", "cluster", "role", "replica"]


def test_the_owner_is_named_by_the_address_that_it_announces(relayed: Driver) -> None:
    relayed.settings.announce_ip = "queue.example"

    assert relayed.error("GET a") == "MOVED 15495 queue.example:7000"


@pytest.mark.parametrize(
    ("key", "hashed"),
    [
        (b"{user1000}.following", b"user1000"),
        (b"foo{}{bar}", b"foo{}{bar}"),
        (b"foo{{bar}}zap", b"{bar"),
        (b"foo{bar}{zap}", b"bar"),
        (b"a}b{c", b"a}b{c"),
        (b"{", b"{"),
        (b"", b""),
    ],
)
def test_only_the_part_in_the_first_braces_counts(
    both: Both, key: bytes, hashed: bytes
) -> None:
    with wire.Connection(HOST, both.real) as real:
        slot = int(real.call(b"CLUSTER", b"KEYSLOT", key).text)

    assert hash_slot(key) == hash_slot(hashed) == slot


def test_help_lists_what_is_served_at_every_port(driver: Driver) -> None:
    lines = driver.show("CLUSTER HELP")

    listed = {line.split()[0] for line in lines if not line.startswith(" ")}
    served = {name.decode().upper() for name in COMMANDS[b"cluster"].subcommands}
    assert listed == {"CLUSTER", *served}
    assert driver.error("CLUSTER INFO").endswith("cluster support disabled")
