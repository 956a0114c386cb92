"""The dashboard and the library pass on the advice of a server's protected-mode."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import closing, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Thread

import pytest
from redis import AuthenticationError, Redis

from felixresp.server.net.connection import PROTECTED
from felixresp.tasks import App
from felixresp.tools.web.backend import Backend, Denied, Unreachable
from tests.support.server_process import HOST
from tests.tools.web.access.test_scraping import header
from tests.tools.web.reader import Reader

ADVICE = PROTECTED.decode().removeprefix("-DENIED").strip()


class _Refusing(BaseRequestHandler):
    def handle(self) -> None:
        with suppress(OSError):
            self.request.sendall(PROTECTED)
            self.request.shutdown(socket.SHUT_WR)
            while self.request.recv(4096):
                pass


@pytest.fixture(scope="module")
def refusing() -> Iterator[str]:
    """The URL of a mock, since a real server refuses only other machines."""
    with ThreadingTCPServer((HOST, 0), _Refusing) as mock:
        Thread(target=mock.serve_forever, args=(0.01,)).start()
        yield f"redis://{HOST}:{mock.server_address[1]}"
        mock.shutdown()


def test_an_enqueue_raises_the_advice(refusing: str) -> None:
    with closing(App(refusing)) as app, pytest.raises(AuthenticationError) as refusal:
        app.task(name="send")(lambda: None).enqueue()

    assert ADVICE in str(refusal.value)


def test_a_page_quotes_the_server(refusing: str) -> None:
    with Reader(refusing) as reader:
        found = reader.get("/")

    assert found.status == 503
    assert "refuses the dashboard" in found.heading
    assert ADVICE in found.text


def test_the_sign_in_form_quotes_the_server(refusing: str) -> None:
    with Reader(refusing, requires_sign_in=True) as reader:
        assert ADVICE in reader.get("/").text


@pytest.mark.parametrize("user", ["default", "ops"])
def test_a_refusal_is_no_sign_in(refusing: str, user: str) -> None:
    with Reader(refusing, requires_sign_in=True) as reader:
        found = reader.sign_in(user, "any")
        scraped = reader.get("/metrics", Authorization=header(user, "any"))

    assert (found.status, found.path) == (503, "/sign-in")
    assert ADVICE in found.text
    assert "felixresp_up 0" in scraped.html


def test_no_cached_page_outlives_a_refusal(
    reader: Reader, redis: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_: object) -> None:
        raise error

    redis.xadd("mail", {"to": "alice"})
    assert "mail" in reader.get("/").links
    monkeypatch.setattr(Backend, "_send", fail)

    for error in Denied, Unreachable:
        assert "mail" not in reader.get("/").links, error
