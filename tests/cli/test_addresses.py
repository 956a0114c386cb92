"""How the tools reach a server, and sign in there."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlencode

import pytest
from redis import Redis

from felixresp.cli import backup
from felixresp.cli.copy import command as copying
from felixresp.client.errors import FatalError
from felixresp.storage.checkpoint.backup_file import BackupFile
from felixresp.tools.queries.connection import Client
from felixresp.tools.web.backend import Backend
from tests.cli.calls import Calls
from tests.support.certificates import Authority
from tests.support.needs import require
from tests.support.server_process import HOST, ServerProcess, free_port

pytestmark = pytest.mark.slow(everywhere=True)

# What applications have in their URLs, for redis-py and for other clients.
OPTIONS = (
    "decode_responses=True&protocol=3&encoding=utf-16&health_check_interval=1"
    "&socket_timeout=0.000001&retry_on_timeout=true&max_connections=1&family=0"
    "&client_name=shop@host&ssl_min_version=771&ssl_cert_reqs=CERT_REQUIRED"
)


class Addresses:
    """The URLs of a server that listens on TCP, TLS and a Unix socket."""

    def __init__(self, directory: Path, first: ServerProcess, tls_port: int) -> None:
        options = {
            "ssl_ca_certs": directory / "authority.crt",
            "ssl_certfile": directory / "client.crt",
            "ssl_keyfile": directory / "client.key",
        }
        self.urls = {
            "rediss": f"rediss://{HOST}:{tls_port}/0?{urlencode(options)}",
            "unix": f"unix://{directory / 'socket'}",
        }
        self.plain = first.url


@pytest.fixture
def addresses(tmp_path: Path) -> Iterator[Addresses]:
    require("openssl")
    authority, tls_port = Authority(tmp_path), free_port()
    authority.issue("client")
    tls = "--tls-port", str(tls_port), *authority.flags(authority.issue("server"))
    others = "--unixsocket", str(tmp_path / "socket"), "--requirepass", "secret"
    flags = *tls, *others
    with ServerProcess.start(tmp_path / "first", *flags, port=free_port()) as first:
        Redis(HOST, first.port, password="secret").set("a", 1)
        yield Addresses(tmp_path, first, tls_port)


def test_a_wrong_url_for_tls_gets_advice(addresses: Addresses) -> None:
    without_ca = addresses.urls["rediss"].partition("?")[0]

    with pytest.raises(FatalError, match=r"add \?ssl_ca_certs=FILE"):
        Client(without_ca)
    with pytest.raises(FatalError, match="write rediss://"):
        Client(without_ca.replace("rediss", "redis"))


@pytest.mark.parametrize("scheme", ["rediss", "unix"])
def test_any_address_will_do(
    scheme: str, addresses: Addresses, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FELIXRESP_SOURCE_PASSWORD", "secret")
    monkeypatch.setenv("FELIXRESP_PASSWORD", "secret")
    notes, file = str(tmp_path / "notes"), tmp_path / "backup"

    with ServerProcess.start(tmp_path / "second") as second:
        assert copying.run([addresses.urls[scheme], second.url, "--notes", notes]) == 0
        assert Redis(HOST, second.port).get("a") == b"1"
    assert backup.run([addresses.urls[scheme], str(file)]) == 0
    BackupFile(file)


@pytest.mark.parametrize("scheme", ["rediss", "unix"])
@pytest.mark.slow
def test_the_url_of_an_application_works_in_every_tool(
    scheme: str, addresses: Addresses, tmp_path: Path
) -> None:
    base = addresses.urls[scheme]
    bare = f"{base}{'&' if '?' in base else '?'}{OPTIONS}&db=2"
    url = f"{bare}&username=default&password=secret"
    client = Redis.from_url(addresses.plain, password="secret", db=2)
    client.xgroup_create("jobs", "workers", mkstream=True)
    call = Calls(url)

    async def ask_as_the_pages_do() -> object:
        server = Backend(bare, "default", "secret")
        try:
            return await server.ask("KEYS", "*")
        finally:
            await server.close()

    assert call.lines("ping", url) == ["ready"]
    assert [row["key"] for row in call.json("queues")["rows"]] == ["jobs"]
    assert call.json("explain", "jobs")["key"] == "jobs"
    assert call.lines("dead", "list", "jobs")
    assert call.lines("backup", "--url", url, str(tmp_path / "backup"))
    assert asyncio.run(ask_as_the_pages_do()) == [b"jobs"]
    notes = str(tmp_path / "notes")
    assert call.lines("copy", url, url.replace("db=2", "db=3"), "--notes", notes)
    assert Redis.from_url(addresses.plain, password="secret", db=3).keys() == [b"jobs"]


@pytest.mark.parametrize(
    "option", ["ssl_ca_certs=/missing", "ssl_min_version=9", "ssl_validate_ocsp=1"]
)
def test_a_tls_option_that_cannot_be_used_is_named(option: str) -> None:
    done = Calls(f"rediss://{HOST}:{free_port()}?{option}")("queues")

    assert done.returncode == 1
    assert option.partition("=")[0] in done.stderr


def test_who_sits_at_a_terminal_is_asked_for_the_password(
    addresses: Addresses, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = []

    def answer(prompt: str) -> str:
        asked.append(prompt)
        return "secret"

    monkeypatch.setattr("felixresp.tools.queries.connection.getpass", answer)
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)

    assert backup.run([addresses.plain, str(tmp_path / "backup")]) == 0
    assert asked == [f"password for {addresses.plain}: "]
