"""The libraries judge a server's certificate as the tools do."""

from __future__ import annotations

import asyncio
import socket
import ssl

import pytest
import redis

from felixresp.client.url import ServerUrl
from felixresp.tasks.connection import ConnectionPool
from felixresp.worker.client import Client
from tests.support.certificates import CAN_RELAX_RULES, Authority
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import WAIT_S

pytestmark = pytest.mark.slow(everywhere=True)


def connect_as_tool(url):
    server = ServerUrl.parse(url)
    with socket.create_connection((server.host, server.port), WAIT_S) as plain:
        server.tls_context().wrap_socket(plain, server_hostname=server.host).close()


def connect_as_producer(url):
    connection = ConnectionPool(url)._connect()
    connection.connect()
    connection.disconnect()


def connect_as_worker(url):
    async def ping():
        client = Client(url, lambda: False)
        assert await client.send_once([("PING",)]) == ["PONG"]
        await client.close()

    asyncio.run(ping())


@pytest.fixture(params=[connect_as_tool, connect_as_producer, connect_as_worker])
def connect(request):
    return request.param


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    """A server whose CA breaks Python's strict rules, if redis-py can accept that."""
    directory, port = tmp_path_factory.mktemp("tls"), free_port()
    authority = Authority(directory, is_strict=not CAN_RELAX_RULES)
    flags = *authority.flags(authority.issue("server")), f"--tls-port={port}"
    with ServerProcess.start(directory / "data", *flags, "--tls-auth-clients=no"):
        yield f"rediss://{HOST}:{port}?ssl_ca_certs={authority.file}"


def refused(reason):
    """redis-py 5 leaves the reason out of its own error, so look at the original."""
    return pytest.raises(
        (ssl.SSLError, redis.ConnectionError),
        check=lambda error: reason in str(error.__context__ or error),
    )


def test_a_certificate_that_redis_cli_accepts_is_accepted(connect, url):
    connect(url)


def test_a_certificate_of_another_authority_is_refused(connect, url, tmp_path):
    address = url.partition("?")[0]

    with refused("certificate verify failed"):
        connect(f"{address}?ssl_ca_certs={Authority(tmp_path, 'other').file}")


def test_a_certificate_for_another_name_is_refused(connect, url):
    with refused("Hostname mismatch"):
        connect(url.replace(HOST, "localhost"))


@pytest.mark.parametrize("option", ["ssl_check_hostname=false", "ssl_cert_reqs=none"])
def test_the_url_can_turn_off_the_check_of_the_name(connect, url, option):
    connect(f"{url}&{option}".replace(HOST, "localhost"))


@pytest.mark.parametrize(
    ("option", "reason"),
    [
        ("ssl_include_verify_flags=VERIFY_X509_STRICT", "key usage"),
        ("ssl_include_verify_flags=VERIFY_CRL_CHECK_LEAF", "CRL"),
        ("ssl_include_verify_flags=VERIFY_X509_TRUSTED_FIRST", ""),
        ("ssl_exclude_verify_flags=VERIFY_X509_PARTIAL_CHAIN", ""),
    ],
)
@pytest.mark.parametrize("connect", [connect_as_producer, connect_as_worker])
def test_the_urls_flags_change_only_what_they_name(connect, url, option, reason):
    if not CAN_RELAX_RULES:
        with pytest.raises(ValueError, match="does not take the URL's option"):
            connect(f"{url}&{option}")
    elif reason:
        with refused(reason):
            connect(f"{url}&{option}")
    else:
        connect(f"{url}&{option}")
