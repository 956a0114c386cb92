"""Unchanged clients of Redis Cluster, and the owner dies."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import redis
from redis.cluster import ClusterNode, LoadBalancingStrategy, RedisCluster
from redis.exceptions import RedisClusterException, RedisError

from conformance import servers, wire
from tests.support.needs import needs
from tests.support.postgresql import store_flags
from tests.support.repository import DOCS
from tests.support.server_process import HOST, DidNotStart, ServerProcess, free_port
from tests.support.waiting import Deadline, until
from tests.support.wire import Wire

ROUND = 20
OTHER_HOST = "127.0.0.2"
READY = re.compile("ready on|standing by on")


class Started(NamedTuple):
    process: ServerProcess
    port: int  # for clients of Redis Cluster


@pytest.fixture
def start(database: str, tmp_path: Path) -> Iterator[Callable[..., Started]]:
    """The first owns the data, the next ones stand by."""
    with ExitStack() as stack:

        def run(port: int = 0, bind: str = HOST) -> Started:
            port = port or free_port()
            flags = {
                "--port": 0,
                "--redirect-port": port,
                "--bind": bind,
                "--dir": tmp_path,
            }
            words = [str(word) for flag in flags.items() for word in flag]
            command = sys.executable, "-m", "felixresp", *words, *store_flags(database)
            process = ServerProcess(command, READY)
            return Started(stack.enter_context(process), port)

        yield run


def until_known(port: int, count: int) -> None:
    """The owner has heard of the others when it shows so many servers."""
    with Wire(port) as client:
        until(lambda: len(client.call("CLUSTER", "SLOTS")[0]) == 2 + count)


def work(client: Any) -> list[str]:
    """Adds jobs and does them; the IDs."""
    added = []
    for number in range(ROUND):
        added.append(client.xadd("jobs", {"n": number}))
        reply = client.xreadgroup("workers", "w", {"jobs": ">"}, block=1000)
        ((_, entries),) = reply.items() if isinstance(reply, dict) else reply
        assert client.xack("jobs", "workers", entries[0][0]) == 1
    return added


@pytest.mark.slow
@pytest.mark.parametrize("reads", [None, LoadBalancingStrategy.ROUND_ROBIN])
def test_redis_py_goes_on_with_the_next_owner(
    start: Callable[..., Started], reads: LoadBalancingStrategy | None
) -> None:
    owner, *_ = start(), start(), start()
    until_known(owner.port, 3)
    with RedisCluster(
        HOST, owner.port, decode_responses=True, load_balancing_strategy=reads
    ) as client:
        client.xgroup_create("jobs", "workers", "0", mkstream=True)
        added = work(client)
        owner.process.kill()
        added += work(client)

        assert [entry_id for entry_id, _ in client.xrange("jobs")] == added
        assert client.xpending("jobs", "workers")["pending"] == 0


@pytest.mark.slow
def test_the_manuals_client_survives_two_failovers(start: Callable[..., Started]):
    first, second = start(), start()
    until_known(first.port, 2)
    page = (DOCS / "operate/high-availability.md").read_text()
    (code,) = re.findall(r"^from redis.cluster import.*?(?=^```)", page, re.M | re.S)
    for number, server in enumerate((first, second), 1):
        code = code.replace(
            f'"queue{number}.example", 7000', f"{HOST!r}, {server.port}"
        )
    names: dict[str, Any] = {}
    exec(code.replace('"SECRET"', "None"), names)

    def add() -> object:
        with suppress(RedisClusterException, RedisError):
            return client.xadd("jobs", {"n": 1})

    with names["client"] as client:
        assert add()
        first.process.kill()
        until(add)
        start(first.port)
        second.process.kill()
        until(add)

        assert client.xlen("jobs") >= 3


@pytest.mark.slow
def test_a_listener_at_any_server_hears_what_is_published_at_any(
    start: Callable[..., Started],
) -> None:
    owner, *others = start(), start(), start()
    until_known(owner.port, 3)
    with RedisCluster(HOST, owner.port, decode_responses=True) as client:
        listener = client.pubsub(node=ClusterNode(HOST, others[0].port))
        listener.subscribe("news")
        owner.process.kill()

        heard = None
        deadline = Deadline()
        while heard is None or heard["type"] != "message":
            deadline.check()
            with redis.Redis(port=others[1].port) as speaker:
                speaker.publish("news", "all is well")
            try:
                heard = listener.get_message(timeout=0.1)
            except redis.ConnectionError:  # the new owner is not there yet
                heard = None
        listener.close()

    assert heard["data"] == "all is well"


@pytest.mark.slow
@needs("redis-cli")
def test_redis_cli_is_led_to_the_owner(start: Callable[..., Started]) -> None:
    def cli(port: int, *words: str) -> str:
        command = ["redis-cli", "-c", "-p", str(port), *words]
        return subprocess.run(
            command, capture_output=True, text=True, check=True
        ).stdout

    owner, other = start(), start()
    assert cli(other.port, "SET", "a", "v") == "OK\n"
    owner.process.terminate()
    until(lambda: other.process.logged("ready on"))
    assert cli(other.port, "GET", "a") == "v\n"

    start(owner.port)  # it stands by now
    assert cli(owner.port, "GET", "a") == "v\n"
    with wire.Connection(HOST, owner.port) as client:
        assert (
            client.call(b"GET", b"a").text == b"MOVED 15495 127.0.0.1:%d" % other.port
        )


@pytest.mark.slow
def test_who_waited_where_the_next_owner_is_has_come_to_it(
    start: Callable[..., Started],
) -> None:
    """By the address that it knows, not by the one at which that reached itself."""
    owner, other = start(), start(bind=f"{HOST} {OTHER_HOST}")
    owner.process.kill()

    with redis.Redis(OTHER_HOST, other.port, decode_responses=True) as client:
        assert client.set("a", "v")
        ((_, _, (host, port, id_, _)),) = client.execute_command("CLUSTER SLOTS")
        assert (host, port) == (OTHER_HOST, other.port)
        assert client.execute_command("CLUSTER MYID") == id_


def test_each_port_has_a_number_of_its_own(tmp_path: Path) -> None:
    port = free_port()

    with pytest.raises(DidNotStart, match=f"port {port} is named twice"):
        ServerProcess.start(tmp_path, f"--redirect-port={port}", port=port)


ALIKE = """
CLUSTER SLOTS
CLUSTER SHARDS
GET a
SET a v
MGET a b
XREADGROUP GROUP g w STREAMS a >
WATCH a
SPUBLISH a m
PUBLISH a m
MULTI
PING
GET a
EXEC
READONLY
GET a
SET a v
MULTI
GET a
EXEC
READWRITE
GET a
RESET
""".strip().splitlines()


VARYING = re.compile(rb"(?<=@)\d+|(?<= )\d{13}|(?<=offset\r\n:)\d+")


def replies(owner: int, other: int) -> list[bytes]:
    """What the other one answers, with names in place of addresses and IDs."""
    names = {b"%d" % owner: b"owner", b"%d" % other: b"other"}
    for port in (owner, other):
        with wire.Connection(HOST, port) as client:
            names[client.call(b"CLUSTER", b"MYID").text] = names[b"%d" % port] + b"-id"
    with wire.Connection(HOST, other) as client:
        nodes = client.call(b"CLUSTER", b"NODES").text.splitlines()
        found = [client.call(*line.encode().split()).raw for line in ALIKE] + nodes
    for word, name in names.items():
        found = [reply.replace(word, name) for reply in found]
    found = [VARYING.sub(b"0", reply) for reply in found]
    return found[: len(ALIKE)] + sorted(found[len(ALIKE) :])


@contextmanager
def real_pair() -> Iterator[tuple[int, int]]:
    """A master of all slots, and its replica."""
    path = servers.authority() or servers.older_server()
    if path is None:
        pytest.skip(servers.MISSING)
    flags = "--cluster-enabled", "yes", "--cluster-announce-ip", HOST
    flags += "--repl-ping-replica-period", "1"
    buses = free_port(), free_port()
    with (
        servers.redis(path, *flags, "--cluster-port", str(buses[0])) as master,
        servers.redis(path, *flags, "--cluster-port", str(buses[1])) as replica,
        Wire(master.port) as first,
        Wire(replica.port) as second,
    ):
        first.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        second.call("CLUSTER", "MEET", HOST, master.port, buses[0])
        master_id = first.call("CLUSTER", "MYID")
        until(lambda: master_id in second.call("CLUSTER", "NODES"))
        second.call("CLUSTER", "REPLICATE", master_id)
        until(lambda: str(second.call("CLUSTER", "SHARDS")).count("online") == 2)
        yield master.port, replica.port


@pytest.mark.slow
def test_a_server_that_stands_by_answers_as_a_replica(
    start: Callable[..., Started],
) -> None:
    owner, other = start(), start()
    until_known(owner.port, 2)
    with real_pair() as ports:
        wanted = replies(*ports)

    assert replies(owner.port, other.port) == wanted
