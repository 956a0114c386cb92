"""A router passes subscriptions on at once, so that no PUBLISH overtakes them."""

import select
import socket

import pytest

from conformance.wire import request
from felixresp.protocol.router_link import REPORT
from felixresp.server.net.unread_input import unread_bytes
from tests.router.running import Cluster, words
from tests.support.waiting import until

pytestmark = pytest.mark.slow(everywhere=True)
LINES = ["SUBSCRIBE a", "UNSUBSCRIBE first", "PING", "PSUBSCRIBE b*", "SUBSCRIBE c d"]


@pytest.fixture
def cluster():
    with Cluster() as cluster:
        yield cluster


def subscriber_of(cluster, resp):
    """A client, and the shard's end of its link."""
    client = cluster.connect()
    client.ask(f"HELLO {resp}", "SUBSCRIBE first")

    def find(server):
        (link,) = [each for each in server.connections() if each.subscriptions]
        return link.transport.get_extra_info("socket")

    return client, cluster.shards[0].look(find)


def until_it_waits_at(sock, line):
    def waiting():
        return sock.recv(65536, socket.MSG_PEEK) if unread_bytes(sock.fileno()) else b""

    expected = request(words(line))
    until(lambda: expected in waiting())


def kinds(client, count):
    replies = [client.read() for _ in range(count)]
    return [(each.parts[0] if each.parts else each).text.lower() for each in replies]


@pytest.mark.parametrize("resp", [2, 3])
@pytest.mark.parametrize("writes", [[LINES], [[line] for line in LINES]])
def test_they_reach_a_busy_shard_and_the_replies_keep_their_order(
    cluster, resp, writes
):
    client, link = subscriber_of(cluster, resp)

    with cluster.shards[0].stopped():
        for lines in writes:
            client.post(*lines)
            until_it_waits_at(link, lines[-1])

    expected = b"subscribe unsubscribe pong psubscribe subscribe subscribe".split()
    assert kinds(client, 6) == expected
    assert cluster.connect().one("PUBLISH d done") == b":1\r\n"
    assert client.read().parts[2].text == b"done"


def test_the_next_request_goes_by_the_last_subscription(cluster):
    client, link = subscriber_of(cluster, 2)
    lines = "SUBSCRIBE a", "UNSUBSCRIBE a", "UNSUBSCRIBE first"

    with cluster.shards[0].stopped():
        client.post(*lines, "MSET {a}a 1", "MSET {b}b 1", "DBSIZE")
        until_it_waits_at(link, lines[-1])

    assert kinds(client, 6)[3:] == [b"ok", b"ok", b"2"]


def test_a_protocol_error_comes_after_their_replies(cluster):
    client, link = subscriber_of(cluster, 2)
    many = "SUBSCRIBE" + " b" * 5000  # The router needs several reads for the replies.

    with cluster.shards[0].stopped():
        client.send_raw(b"SUBSCRIBE a\r\n%b\r\n*x\r\n" % many.encode())
        until_it_waits_at(link, many)

    assert kinds(client, 5001) == [b"subscribe"] * 5001
    assert client.read().raw.startswith(b"-ERR Protocol error")


def test_a_client_that_half_closes_gets_their_replies(cluster):
    client, link = subscriber_of(cluster, 2)

    with cluster.shards[0].stopped():
        client.post("SUBSCRIBE a", "SUBSCRIBE b")
        client._socket.shutdown(socket.SHUT_WR)
        poller = select.poll()
        poller.register(link, select.POLLRDHUP)
        until(lambda: poller.poll(0))
        assert link.recv(65536, socket.MSG_PEEK).endswith(b"%b\r\n" % REPORT)

    assert kinds(client, 2) == [b"subscribe"] * 2
    assert client.is_closed()


def test_they_do_not_hide_that_a_shard_is_late(cluster):
    client, _ = subscriber_of(cluster, 2)

    with cluster.shards[0].stopped():
        client.post("SUBSCRIBE a", "SUBSCRIBE b")

        until(lambda: 0 in cluster.router.router.health.late)
