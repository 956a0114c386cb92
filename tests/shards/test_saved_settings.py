"""What was saved holds when a node's processes restart."""

from __future__ import annotations

import os
import signal
import socket
from contextlib import suppress

import pytest
from redis import AuthenticationError, Redis

from tests.shards.nodes import Node
from tests.support.certificates import Authority
from tests.support.needs import needs
from tests.support.server_process import HOST, free_port
from tests.support.waiting import WAIT_S, until
from tests.support.wire import Wire

pytestmark = pytest.mark.slow(everywhere=True)


def restart_shards(node, count):
    """All at once, so that none can tell another what was set."""
    served = node.log.count(": serving")
    pids = [pid for name, pid in node.children().items() if "shard" in name]
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in pids:
            os.kill(pid, number)
    until(lambda: node.log.count(": serving") == served + count)


def gets_in(port, user, password):
    client = Redis(HOST, port, username=user, password=password, retry=None)
    with suppress(AuthenticationError), client:
        return client.ping()
    return False


@pytest.mark.parametrize("has_acl_file", [False, True])
def test_all_shards_restart_with_what_was_saved(tmp_path, has_acl_file):
    file = tmp_path / "felixresp.conf"
    file.write_text(
        "aclfile users.acl\n" if has_acl_file else "user bob on >old +ping\n"
    )
    (tmp_path / "users.acl").write_text("user bob on >old +ping\n")
    with Node(tmp_path, 2, flags=["--requirepass=old"], file=file) as node:
        with Redis(HOST, node.port, password="old") as client:
            client.config_set("requirepass", "new", "slowlog-max-len", 7)
            client.execute_command("ACL", "SETUSER", "ann", "on", ">new", "+ping")
            client.acl_deluser("bob")
            client.config_rewrite()
            if has_acl_file:
                client.acl_save()

        restart_shards(node, 2)
        file.write_text("half an edit")
        restart_shards(node, 2)

        logins = [(None, "old"), ("bob", "old"), (None, "new"), ("ann", "new")]
        for port in map(node.shard_port, (0, 1)):
            assert [gets_in(port, *each) for each in logins] == [False] * 2 + [True] * 2
            with Redis(HOST, port, password="new") as client:
                assert client.config_get("slowlog-max-len") == {"slowlog-max-len": "7"}


@pytest.mark.slow
@needs("openssl")
def test_routers_and_shards_take_the_saved_certificate(tmp_path, database):
    def name_at(port):
        with (
            suppress(OSError),
            socket.create_connection((HOST, port), WAIT_S) as sock,
            authority.client(new).wrap_socket(sock, server_hostname=HOST) as secured,
        ):
            return secured.getpeercert()["subject"][0][0][1]
        return None

    authority, file, tls_port = Authority(tmp_path), tmp_path / "conf", free_port()
    old, new = authority.issue("old"), authority.issue("new")
    file.write_text(f"tls-port {tls_port}\n")
    with Node(tmp_path, 1, database, flags=authority.flags(old), file=file) as node:
        until(lambda: ": serving" in node.log)
        with Wire(node.port) as wire:
            files = "tls-cert-file", str(new.certificate), "tls-key-file", str(new.key)
            wire.call("CONFIG", "SET", *files)
            wire.call("CONFIG", "REWRITE")
        old.certificate.unlink()

        restart_shards(node, 1)
        assert name_at(node.shard_port(0)) == "new"
        os.kill(node.server.pid, signal.SIGHUP)
        until(lambda: name_at(tls_port) == "new")
        os.kill(node.children()["router 0"], signal.SIGKILL)
        until(lambda: "router 0 ended" in node.log and name_at(tls_port) == "new")
