"""How ``felixresp copy`` and ``felixresp backup`` reach a server, and sign in there."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlencode

import pytest
from redis import Redis

from felixresp.storage.backup_file import BackupFile
from felixresp.tools import backup, copying
from tests.certificates import Authority
from tests.needs import require
from tests.server_process import HOST, ServerProcess, free_port


class Doors:
    """Two servers: one has all kinds of addresses, the other is empty."""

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
def doors(tmp_path: Path) -> Iterator[Doors]:
    require("openssl")
    authority, tls_port = Authority(tmp_path), free_port()
    authority.issue("client")
    tls = "--tls-port", str(tls_port), *authority.flags(authority.issue("server"))
    others = "--unixsocket", str(tmp_path / "socket"), "--requirepass", "secret"
    flags = *tls, *others
    with ServerProcess.start(tmp_path / "first", *flags, port=free_port()) as first:
        Redis(HOST, first.port, password="secret").set("a", 1)
        yield Doors(tmp_path, first, tls_port)


@pytest.mark.parametrize("scheme", ["rediss", "unix"])
def test_any_address_will_do(
    scheme: str, doors: Doors, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FELIXRESP_SOURCE_PASSWORD", "secret")
    monkeypatch.setenv("FELIXRESP_PASSWORD", "secret")
    notes, file = str(tmp_path / "notes"), tmp_path / "backup"

    with ServerProcess.start(tmp_path / "second") as second:
        assert copying.run([doors.urls[scheme], second.url, "--notes", notes]) == 0
        assert Redis(HOST, second.port).get("a") == b"1"
    assert backup.run([doors.urls[scheme], str(file)]) == 0
    BackupFile(file)


def test_who_sits_at_a_terminal_is_asked_for_the_password(
    doors: Doors, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = []

    def answer(prompt: str) -> str:
        asked.append(prompt)
        return "secret"

    monkeypatch.setattr("felixresp.tools.client.getpass", answer)
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)

    assert backup.run([doors.plain, str(tmp_path / "backup")]) == 0
    assert asked == [f"password for {doors.plain}: "]
