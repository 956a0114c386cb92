"""Clients that come with TLS: who is served, and who is not."""

from __future__ import annotations

import asyncio
import signal
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.asyncio import Redis as AsyncRedis

from felixresp.server.tls.certificates import HANDSHAKE_S
from tests.server.running import read_to_end
from tests.support.certificates import Authority, Identity, tls_handshake
from tests.support.needs import needs, require
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import WAIT_S, Deadline, until

pytestmark = [pytest.mark.slow(everywhere=True), needs("openssl")]


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def worker(authority: Authority) -> Identity:
    return authority.issue("worker")


@pytest.fixture(scope="module")
def server(
    authority: Authority, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ServerProcess]:
    """It has no plain port."""
    flags = "--tls-port", str(free_port()), *authority.flags(authority.issue("server"))
    with ServerProcess.start(tmp_path_factory.mktemp("data"), *flags) as running:
        yield running


def options(authority: Authority, identity: Identity | None) -> dict[str, Any]:
    """redis-py's."""
    names = {"ssl_ca_certs": str(authority.file)}
    if identity is not None:
        names["ssl_certfile"], names["ssl_keyfile"] = map(str, identity)
    return names


def url(server: ServerProcess) -> str:
    return f"rediss://{HOST}:{server.port}"


def connect(server: ServerProcess, context: ssl.SSLContext) -> ssl.SSLSocket:
    sock = socket.create_connection((HOST, server.port), timeout=WAIT_S)
    return context.wrap_socket(sock, server_hostname=HOST)


def test_redis_cli_is_served(
    server: ServerProcess, authority: Authority, worker: Identity
) -> None:
    certificates = "--cacert", authority.file, "--cert", worker.certificate
    words = "--tls", *certificates, "--key", worker.key, "-p", server.port, "PING"

    require("redis-cli")
    told = subprocess.run(
        ["redis-cli", *map(str, words)], capture_output=True, check=False, text=True
    )

    assert told.stdout == "PONG\n", told.stderr


@pytest.mark.slow
def test_redis_py_sends_and_gets_megabytes(
    server: ServerProcess, authority: Authority, worker: Identity
) -> None:
    values = [bytes([number]) * 100_000 for number in range(100)]
    with redis.Redis.from_url(url(server), **options(authority, worker)) as client:
        pipeline = client.pipeline(transaction=False)
        for number, value in enumerate(values):
            pipeline.set(f"large:{number}", value).get(f"large:{number}")

        assert pipeline.execute()[1::2] == values


def test_a_reader_waits_and_a_listener_hears(
    server: ServerProcess, authority: Authority, worker: Identity
) -> None:
    async def run() -> tuple[Any, Any]:
        names = options(authority, worker)
        async with AsyncRedis.from_url(url(server), **names) as client:
            listener = client.pubsub()
            await listener.subscribe("news")
            await listener.get_message(timeout=WAIT_S)
            reading = asyncio.create_task(client.xread({"jobs": "$"}, block=60_000))
            deadline = Deadline()
            while not (await client.info("clients"))["blocked_clients"]:
                deadline.check()
                await asyncio.sleep(0.01)
            await client.xadd("jobs", {"job": "resize"}, "1-0")
            await client.publish("news", "done")
            return await reading, await listener.get_message(timeout=WAIT_S)

    read, heard = asyncio.run(run())

    assert read == [[b"jobs", [(b"1-0", {b"job": b"resize"})]]]
    assert heard["data"] == b"done"


@pytest.mark.slow
def test_a_hundred_come_at_once(
    server: ServerProcess, authority: Authority, worker: Identity
) -> None:
    context = authority.client(worker)

    def ping(_number: int) -> bytes:
        """Tried again only where a busy machine missed the handshake's deadline."""
        for _ in range(5):
            began_s, reply = time.monotonic(), b""
            with suppress(OSError), connect(server, context) as client:
                client.sendall(b"PING\r\n")
                reply = client.recv(100)
            if reply or time.monotonic() - began_s < HANDSHAKE_S:
                break
        return reply

    with ThreadPoolExecutor(100) as pool:
        assert list(pool.map(ping, range(100))) == [b"+PONG\r\n"] * 100


def test_who_has_no_certificate_is_not_served(
    server: ServerProcess, authority: Authority
) -> None:
    stranger = Authority(authority.file.parent, "other").issue("stranger")

    for identity in (None, stranger):
        with connect(server, authority.client(identity)) as client:
            client.sendall(b"PING\r\n")
            with pytest.raises(ssl.SSLError, match="alert"):
                client.recv(100)


@pytest.mark.parametrize("who", ["no", "optional"])
def test_a_client_needs_no_certificate_where_none_is_asked_for(
    who: str, authority: Authority, tmp_path: Path
) -> None:
    flags = "--tls-port", str(free_port()), *authority.flags(authority.issue("any"))
    with (
        ServerProcess.start(tmp_path, *flags, "--tls-auth-clients", who) as server,
        redis.Redis.from_url(url(server), **options(authority, None)) as client,
    ):
        assert client.ping()


@pytest.mark.parametrize(
    "said", [b"PING\r\n", b"GET / HTTP/1.1\r\n\r\n", b"\x16junk" * 99]
)
def test_who_does_not_speak_tls_gets_no_reply(
    said: bytes, server: ServerProcess
) -> None:
    with socket.create_connection((HOST, server.port), timeout=WAIT_S) as client:
        client.sendall(said)

        assert b"PONG" not in read_to_end(client)


def test_who_has_sent_all_still_gets_the_answers(
    server: ServerProcess, authority: Authority, worker: Identity
) -> None:
    with socket.create_connection((HOST, server.port), timeout=WAIT_S) as client:
        tunnel = tls_handshake(client, authority.client(worker))
        requests = tunnel.encrypt(b"PING\r\n" * 1000)
        tunnel.end()
        client.sendall(requests + tunnel.encrypt(b""))

        answers = tunnel.decrypt(read_to_end(client))

    assert answers == b"+PONG\r\n" * 1000
    assert tunnel.ended


def serial(client: ssl.SSLSocket) -> object:
    """Of the certificate that the server showed."""
    shown = client.getpeercert()
    assert shown
    return shown["serialNumber"]


@pytest.mark.parametrize("how", ["CONFIG SET", "SIGHUP"])
def test_new_certificates_are_for_those_who_come_from_now_on(
    how: str, authority: Authority, worker: Identity, tmp_path: Path
) -> None:
    identity, context = authority.issue("renewed"), authority.client(worker)
    flags = "--tls-port", str(free_port()), *authority.flags(identity)
    with ServerProcess.start(tmp_path, *flags) as server:
        first = connect(server, context)
        authority.issue("renewed")
        if how == "SIGHUP":
            server.process.send_signal(signal.SIGHUP)
            until(lambda: server.logged("was read again"))
        else:  # The name is the old one, the file is not.
            first.sendall(f"CONFIG SET tls-cert-file {identity[0]}\r\n".encode())
            assert first.recv(100) == b"+OK\r\n"
        second = connect(server, context)

        with first, second:
            assert serial(first) != serial(second)
            first.sendall(b"PING\r\n")
            assert first.recv(100) == b"+PONG\r\n"


@pytest.mark.parametrize("how", ["CONFIG SET", "SIGHUP"])
def test_certificates_that_do_not_work_are_not_taken(
    how: str, authority: Authority, worker: Identity, tmp_path: Path
) -> None:
    identity, context = authority.issue("broken"), authority.client(worker)
    flags = "--tls-port", str(free_port()), *authority.flags(identity)
    with ServerProcess.start(tmp_path, *flags) as server:
        with connect(server, context) as client:
            identity.key.write_bytes(worker.key.read_bytes())
            if how == "SIGHUP":
                server.process.send_signal(signal.SIGHUP)
                until(lambda: server.logged("stay in force"))
                told = server.lines[-1]
            else:
                client.sendall(f"CONFIG SET tls-key-file {identity[1]}\r\n".encode())
                told = client.recv(1000).decode()
        with connect(server, context) as client:
            client.sendall(b"PING\r\n")
            assert client.recv(100) == b"+PONG\r\n"

    assert f"{identity.key} does not fit the certificate" in told
