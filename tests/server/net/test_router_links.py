"""A router dials again under the same client ID after it has given up on a link."""

import pytest

from felixresp.protocol.preamble import ROUTER, make_preamble
from tests.router.running import SECRET, shard
from tests.server.long_scripts.spinning import spinning
from tests.server.running import read_exactly, read_to_end

ID = (7 << 32) + 100


@pytest.fixture
def running():
    with shard(0, 1, busy_reply_threshold=1) as server:
        yield server


def introduce(sock, client_id=ID):
    last = b"%d:0-16383 2" % client_id
    sock.sendall(make_preamble(SECRET, b"127.0.0.1:9", ROUTER, b"127.0.0.1:8", last))


def read_line(sock):
    line = b""
    while not line.endswith(b"\r\n"):
        line += read_exactly(sock, 1)
    return line.rstrip()


def dial(running, client_id=ID):
    sock = running.connect_raw()
    introduce(sock, client_id)
    assert read_line(sock).startswith(b"\0")
    return sock


def ask(sock, line):
    """The first line of the reply."""
    sock.sendall(f"{line}\r\n".encode())
    return read_line(sock)


def check_is_the_clients_link(running, link):
    """It is listed, can be unblocked, and leaves no waiter behind."""
    other = running.connect()
    assert ask(link, "CLIENT ID") == b":%d" % ID
    assert other.call("CLIENT", "LIST", "ID", ID).startswith(b"id=%d " % ID)
    link.sendall(b"BLPOP jobs 0\r\n" * 2)
    running.until_blocked(1)
    assert other.call("CLIENT", "UNBLOCK", ID) == 1
    assert read_line(link) == b"*-1"
    running.until_blocked(1)
    link.close()
    running.until_blocked(0)


def test_the_old_links_close_leaves_the_new_one(running):
    old, new = dial(running), dial(running)

    assert read_to_end(old) == b""
    check_is_the_clients_link(running, new)


def test_a_late_preamble_does_not_replace_a_newer_link(running):
    old, new = running.connect_raw(), dial(running)
    introduce(old)

    assert read_to_end(old) == b""
    check_is_the_clients_link(running, new)


def test_a_link_that_comes_during_a_script_gets_the_id(running):
    old = dial(running)
    with spinning(running):
        between, new = dial(running), dial(running)
        assert ask(new, "PING").startswith(b"-BUSY")

    assert (read_to_end(old), read_to_end(between)) == (b"", b"")
    check_is_the_clients_link(running, new)


@pytest.mark.parametrize(
    ("client_id", "gets_it"),
    [(ID + 1, True), (ID - 1, False), (6 << 32, True), (8 << 32, True), (99, True)],
    ids=["newer", "older", "lower router", "higher router", "shard's port"],
)
def test_reclaim_works_through_any_router(running, client_id, gets_it):
    client = running.connect()
    client.call("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    client.call("XADD", "s", "1-1", "f", "v")
    assert ask(dial(running), "XPOLL s g alice") == b"*1"

    reply = ask(dial(running, client_id), "XPOLL s g alice RECLAIM")

    assert reply == (b"*1" if gets_it else b"*0")
