"""A node with TLS: its routers and shards reach each other with any certificate that
serves one server, and nobody else gets in that way."""

import os
import signal
import socket
from contextlib import ExitStack, suppress

import pytest
from redis import Redis
from redis.backoff import NoBackoff
from redis.exceptions import ConnectionError as Disconnected
from redis.retry import Retry

from felixresp.config import Settings
from felixresp.protocol.preamble import make_preamble
from felixresp.server.tls import local_links
from felixresp.system.descriptors import unsent_bytes
from tests.router.running import shard
from tests.server.running import read_to_end
from tests.shards.nodes import Node, key_in
from tests.support.certificates import Authority
from tests.support.needs import needs
from tests.support.server_process import HOST, free_port
from tests.support.waiting import WAIT_S, until

pytestmark = [pytest.mark.slow, needs("openssl")]
KEYS = key_in(0, 2), key_in(1, 2)
REFUSAL = "other servers would refuse"


class Setup(ExitStack):
    def __init__(self, directory):
        super().__init__()
        self.authority, self._directory = Authority(directory), directory
        self.worker, self.port = self.authority.issue("worker"), free_port()

    def start(self, flags, store=None):
        flags = [*flags, f"--tls-port={self.port}"]
        return self.enter_context(Node(self._directory / "data", 2, store, flags=flags))

    def connect(self):
        certificate, key = map(str, self.worker)
        return self.enter_context(
            Redis(
                HOST,
                self.port,
                ssl=True,
                ssl_ca_certs=str(self.authority.file),
                ssl_certfile=certificate,
                ssl_keyfile=key,
                socket_timeout=WAIT_S,
                retry=Retry(NoBackoff(), 0),
            )
        )

    def check_links(self):
        """Those of the router, and those between the shards."""
        client = self.connect()
        assert all(client.set(key, "v") for key in KEYS)
        assert client.acl_setuser("ann", enabled=True, nopass=True)


@pytest.fixture
def setup(tmp_path):
    with Setup(tmp_path) as made:
        yield made


def restart_shard(node):
    before = node.children()["shard 1"]
    os.kill(before, signal.SIGKILL)
    until(lambda: node.log.count("shard 1: serving the slots") == 2)


def test_shards_need_no_authority(setup):
    certificate, key = setup.authority.issue("server")
    files = f"--tls-cert-file={certificate}", f"--tls-key-file={key}"
    node = setup.start([*files, "--tls-auth-clients=no"])

    setup.check_links()

    assert " error " not in node.log


def test_shards_serve_after_a_renewal_for_servers_only(setup):
    node = setup.start(setup.authority.flags(setup.authority.issue("server")))
    setup.authority.issue("server", for_clients=False)

    os.kill(node.server.pid, signal.SIGHUP)
    until(lambda: node.log.count("was read again") == 3)
    restart_shard(node)

    setup.check_links()
    assert REFUSAL not in node.log


def test_a_node_with_postgresql_serves_and_says_once_what_others_would_refuse(
    setup, database
):
    identity = setup.authority.issue("server", for_clients=False)
    node = setup.start(setup.authority.flags(identity), database)

    def serves():
        with suppress(Disconnected):
            return setup.connect().mget(KEYS[0])

    until(serves)
    setup.check_links()
    restart_shard(node)  # It is a standby at first, without a Unix socket.
    until(serves)
    assert node.log.count(REFUSAL) == 1
    assert "clients that come with TLS are refused" not in node.log


def test_a_frozen_shard_is_left_and_then_used_again(setup):
    node = setup.start(setup.authority.flags(setup.authority.issue("server")))
    client = setup.connect()

    def shards_up():
        return [
            row[b"up"] for row in client.execute_command("PING", "felixresp-shards")
        ]

    client.set_response_callback("PING", lambda reply: reply)
    frozen = node.children()["shard 1"]
    os.kill(frozen, signal.SIGSTOP)
    until(lambda: shards_up() == [1, 0])
    os.kill(frozen, signal.SIGCONT)
    until(lambda: shards_up() == [1, 1])


def test_the_socket_of_a_shard_serves_nobody_without_the_secret(setup):
    node = setup.start(setup.authority.flags(setup.authority.issue("server")))
    guess = make_preamble("0" * 40, b"127.0.0.1:1", b"plain", b"127.0.0.1:1", b"-")

    for opening in (b"", guess):
        port = node.shard_port(0)
        with local_links.connect_local(HOST, port, can_use_tls=False) as sock:
            sock.settimeout(WAIT_S)
            sock.sendall(opening + b"SET %b stranger\r\n" % KEYS[0].encode())
            assert read_to_end(sock) == b""

    assert setup.connect().get(KEYS[0]) is None


def test_neither_end_of_the_socket_trusts_another_user(monkeypatch):
    port = free_port()
    settings = Settings(tls_port=1, bind=HOST, redirect_port=port)
    with shard(0, 1) as running:
        (listener,) = local_links.bind_local(settings)
        listener.listen()
        running.look(lambda server: server.listener._sockets.listen([listener]))
        monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)

        assert local_links.connect_local(HOST, port, can_use_tls=True) is None
        with socket.socket(socket.AF_UNIX) as sock:
            sock.settimeout(WAIT_S)
            sock.connect(listener.getsockname())
            assert read_to_end(sock) == b""


def test_links_use_tls_if_another_process_has_the_name_of_the_socket(setup):
    node = setup.start(setup.authority.flags(setup.authority.issue("server")))
    assert node.stop() == 0
    settings = Settings(tls_port=1, bind=HOST, redirect_port=node.shard_port(1))
    setup.enter_context(*local_links.bind_local(settings))

    node.start()

    setup.check_links()
    assert "shard 1: the links within this node use TLS" in node.log


def test_timeout_can_see_that_a_router_reads_from_a_unix_socket():
    shard_end, router_end = socket.socketpair()
    with shard_end, router_end:
        shard_end.sendall(b"reply")
        assert unsent_bytes(shard_end.fileno()) > 0

        router_end.recv(5)

        assert unsent_bytes(shard_end.fileno()) == 0
