"""Handshakes while the hellos of a crowd wait for their thread."""

import asyncio
import socket
import threading
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

import pytest

from felixresp.config import Settings
from felixresp.server.tls.certificates import HANDSHAKE_S, Certificates
from felixresp.server.tls.handshakes import accept_tls
from tests.support.certificates import Authority
from tests.support.cycles import no_cycles
from tests.support.manual_loop import advance, run_manually
from tests.support.needs import needs
from tests.support.waiting import WAIT_S

pytestmark = needs("openssl")


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    authority = Authority(tmp_path_factory.mktemp("certificates"))
    certificate, key = map(str, authority.issue("server"))
    files = {"tls_cert_file": certificate, "tls_key_file": key}
    return Certificates(Settings(**files, tls_ca_cert_file=str(authority.file)))


@contextmanager
def crowd(certificates):
    gone = threading.Event()
    certificates._hello_worker.submit(gone.wait, 2 * WAIT_S)
    try:
        yield
    finally:
        gone.set()


class Handshake(ExitStack):
    """Both sides. The client stops after its hello, until ``finish``."""

    def __init__(self, certificates):
        super().__init__()
        here, self.client = map(self.enter_context, socket.socketpair())
        here.setblocking(False)
        self.client.setblocking(False)
        loop = asyncio.get_running_loop()
        self.said_hello, self._replies = asyncio.Event(), asyncio.Queue()
        self.reply = partial(loop.sock_recv, self.client, 65536)
        self.accepted = loop.create_task(accept_tls(certificates, here))
        connect = certificates.connect(self._replies.get, self._send)
        self._connected = loop.create_task(connect)

    async def _send(self, data):
        self.client.sendall(data)
        await advance(0)
        self.said_hello.set()

    async def finish(self, reply):
        self._replies.put_nowait(reply)
        await asyncio.gather(self.accepted, self._connected)


def test_one_that_is_half_done_does_not_wait_for_a_crowd(certificates):
    async def story():
        with Handshake(certificates) as handshake:
            reply = await handshake.reply()
            with crowd(certificates):
                await handshake.finish(reply)

    run_manually(story())


def test_the_wait_behind_a_crowd_does_not_count_against_a_client(certificates):
    async def story():
        with Handshake(certificates) as handshake:
            with crowd(certificates):
                await handshake.said_hello.wait()
                await advance(2 * HANDSHAKE_S)
                assert not handshake.accepted.done()
            await handshake.finish(await handshake.reply())

    run_manually(story())


def test_a_client_that_left_meanwhile_is_not_answered(certificates):
    async def story():
        with Handshake(certificates) as handshake:
            with crowd(certificates):
                await handshake.said_hello.wait()
                handshake.client.shutdown(socket.SHUT_WR)
            with pytest.raises(ConnectionResetError):
                await handshake.accepted
            with pytest.raises(BlockingIOError):
                handshake.client.recv(1)

    run_manually(story())


def test_a_failed_handshake_leaves_no_cycle(certificates):
    async def fail():
        here, there = socket.socketpair()
        with here, there, suppress(OSError):
            here.setblocking(False)
            there.sendall(b"\x16 is not TLS")
            await accept_tls(certificates, here)

    async def story():
        with no_cycles():
            await fail()
            await advance(0)

    run_manually(story())
