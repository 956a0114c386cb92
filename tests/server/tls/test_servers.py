"""Several servers that speak TLS, with their clients and with each other."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import redis
from redis.backoff import ConstantBackoff
from redis.cluster import RedisCluster
from redis.retry import Retry
from redis.sentinel import Sentinel

from tests.server.running import read_to_end
from tests.support.certificates import Authority, tls_handshake
from tests.support.needs import needs
from tests.support.postgresql import store_flags
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import WAIT_S, until

pytestmark = needs("openssl")
PINGS = 1000


class Started(NamedTuple):
    process: ServerProcess
    port: int
    plain_port: int
    redirect_port: int
    sentinel_port: int


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("certificates"))


@pytest.fixture
def start(
    authority: Authority, database: str, tmp_path: Path
) -> Iterator[Callable[..., Started]]:
    """The first owns the data, the next ones stand by."""
    with ExitStack() as stack:

        def run(known: Authority = authority) -> Started:
            ports = [free_port() for _ in range(4)]
            names = "tls-port", "port", "redirect-port", "sentinel-port"
            flags = [f"--{n}={port}" for n, port in zip(names, ports, strict=True)]
            flags += [*known.flags(known.issue("server")), *store_flags(database)]
            process = ServerProcess.start(tmp_path, *flags, port=ports[1])
            return Started(stack.enter_context(process), *ports)

        yield run


@pytest.fixture
def options(authority: Authority) -> dict[str, Any]:
    """redis-py's."""
    certificate, key = map(str, authority.issue("worker"))
    return {
        "ssl": True,
        "ssl_ca_certs": str(authority.file),
        "ssl_certfile": certificate,
        "ssl_keyfile": key,
        "decode_responses": True,
    }


@pytest.mark.slow
def test_a_client_is_passed_on_and_goes_on_with_the_next_owner(
    start: Callable[..., Started], options: dict[str, Any]
) -> None:
    owner, other = start(), start()
    large = "x" * 3_000_000
    retry = Retry(ConstantBackoff(0.05), 200)
    with redis.Redis(HOST, other.port, retry=retry, **options) as client:
        client.set("large", large)
        shown = client.client_info()
        owner.process.kill()

        assert client.get("large") == large
    assert shown["laddr"] == f"{HOST}:{owner.port}"  # the servers' link has TLS, too


@pytest.mark.slow
@pytest.mark.parametrize("plain", [True, False])
def test_who_has_sent_all_still_gets_the_answers_through_another_server(
    plain: bool, start: Callable[..., Started], authority: Authority
) -> None:
    start()
    other = start()
    requests = b"PING\r\n" * PINGS
    if plain:
        with socket.create_connection((HOST, other.plain_port), WAIT_S) as client:
            client.sendall(requests)
            client.shutdown(socket.SHUT_WR)
            answers = read_to_end(client)
    else:
        context = authority.client(authority.issue("worker"))
        with socket.create_connection((HOST, other.port), WAIT_S) as client:
            tunnel = tls_handshake(client, context)
            sealed = tunnel.encrypt(requests)
            tunnel.end()
            client.sendall(sealed + tunnel.encrypt(b""))
            answers = tunnel.decrypt(read_to_end(client))

    assert answers == b"+PONG\r\n" * PINGS


@pytest.mark.slow
def test_clients_of_sentinel_are_told_of_the_port_for_tls(
    start: Callable[..., Started], options: dict[str, Any]
) -> None:
    owner, other = start(), start()
    sentinel_client = Sentinel([(HOST, other.sentinel_port)], sentinel_kwargs=options)

    with sentinel_client.master_for("mymaster", **options) as client:
        assert client.set("key", "value")
    assert sentinel_client.discover_master("mymaster") == (HOST, owner.port)


@pytest.mark.slow
def test_clients_of_redis_cluster_are_led_to_the_owner(
    start: Callable[..., Started], options: dict[str, Any]
) -> None:
    start()
    other = start()

    with RedisCluster(HOST, other.redirect_port, **options) as client:
        assert client.set("key", "value")
        assert client.get("key") == "value"
        (shard,) = client.execute_command("CLUSTER SHARDS")

    assert "tls-port" in str(shard)


@pytest.mark.slow
def test_servers_do_not_trust_those_of_another_authority(
    start: Callable[..., Started], tmp_path: Path
) -> None:
    start()
    stranger = start(Authority(tmp_path, "other"))

    with socket.create_connection((HOST, stranger.plain_port), WAIT_S) as client:
        client.sendall(b"PING\r\n")
        assert read_to_end(client) == b""
    until(lambda: any("cannot be reached: " in x for x in stranger.process.lines))
