"""Clients that come to a port for TLS and do not shake hands."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from felixresp.config import Settings
from felixresp.server.net.refusals import RefusalLog
from felixresp.server.tls.certificates import Certificates
from felixresp.server.tls.handshakes import Handshakes
from tests.support.certificates import Authority
from tests.support.needs import needs

pytestmark = needs("openssl")
HELLO = b"\x16\x03\x01\x02\x00"  # what a handshake begins with


@pytest.fixture
def certificates(tmp_path: Path) -> Certificates:
    certificate, key = map(str, Authority(tmp_path).issue("server"))
    return Certificates(
        Settings(tls_cert_file=certificate, tls_key_file=key, tls_auth_clients="no")
    )


def run(
    certificates: Certificates,
    maxclients: int,
    use: Callable[[Callable[[], socket.socket]], Awaitable[Any]],
) -> int:
    """``use`` gets clients, each by a call. Returns how many were rejected."""
    server: Any = SimpleNamespace(
        settings=Settings(maxclients=maxclients),
        connections_rejected=0,
        connected=0,
        refusal_log=RefusalLog(),
    )
    admitted: list[object] = []

    async def main() -> None:
        pending = Handshakes(server, certificates, lambda *it: admitted.append(it))
        clients: list[socket.socket] = []

        def come() -> socket.socket:
            here, there = socket.socketpair()
            here.setblocking(False)
            there.setblocking(False)
            pending.start(here)
            clients.append(there)
            return there

        await use(come)
        pending.close()
        for client in clients:  # nobody stays
            assert await asyncio.get_running_loop().sock_recv(client, 100) == b""
            client.close()

    asyncio.run(main())
    assert admitted == []
    return int(server.connections_rejected)


@pytest.mark.parametrize("said", [b"", HELLO])
def test_who_goes_silent_is_closed(
    said: bytes, certificates: Certificates, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("felixresp.server.tls.certificates.HANDSHAKE_S", 0.05)

    async def use(come: Callable[[], socket.socket]) -> None:
        client = come()
        client.send(said)
        assert await asyncio.get_running_loop().sock_recv(client, 100) == b""

    assert run(certificates, 10, use) == 0


def test_no_more_are_waited_for_than_may_be_connected(
    certificates: Certificates, capsys: pytest.CaptureFixture[str]
) -> None:
    async def use(come: Callable[[], socket.socket]) -> None:
        first, second, third = come(), come(), come()
        assert await asyncio.get_running_loop().sock_recv(third, 100) == b""
        for client in (first, second):
            with pytest.raises(BlockingIOError):
                client.recv(1)

    assert run(certificates, 2, use) == 1
    assert "clients are refused: 2 are connected" in capsys.readouterr().err


def test_a_stop_waits_for_nobody(certificates: Certificates) -> None:
    async def use(come: Callable[[], socket.socket]) -> None:
        come().send(HELLO)
        await asyncio.sleep(0)

    assert run(certificates, 10, use) == 0
