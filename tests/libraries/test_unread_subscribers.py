"""A client that goes on subscribing and never reads, as a Celery producer does."""

from __future__ import annotations

import re

import pytest

from conformance.wire import request
from felixresp.config import MiB
from tests.libraries.test_long_pipelines import (
    COUNT,
    ECHO,
    ECHOED,
    PATHS,
    VALUE,
    Route,
    expect,
    send,
    send_until_closed,
    small_sockets,  # noqa: F401
)
from tests.support.waiting import until
from tests.support.wire import Wire

pytestmark = pytest.mark.slow(everywhere=True)

MESSAGES = 40  # Several times client-output-buffer-bytes.
CHANNEL = VALUE[:50_000]


class Stalled(Route):
    """``client`` subscribes to the channel ``c``, and has not read its messages."""

    def __init__(self, path, resp=2, limit="pubsub 0 0 0"):
        super().__init__(path, client_output_buffer_limit=limit)
        self._mark = b">" if resp == 3 else b"*"
        self.client, self.other = self.connect(), self.enter_context(Wire(self.port))
        send(self.client, b"CLIENT REPLY SKIP\r\nHELLO %d\r\nSUBSCRIBE c\r\n" % resp)
        self.expect_confirmation(b"subscribe", b"c", 1)
        self.other.call_many([("PUBLISH", "c", VALUE)] * MESSAGES)

    def until_subscribers(self, channel, count):
        until(lambda: self.other.call("PUBSUB", "NUMSUB", channel)[1] == count)

    def expect_messages(self):
        message = self._mark + request([b"message", b"c", VALUE])[1:]
        expect(self.client, message, MESSAGES)

    def expect_confirmation(self, kind, name, count):
        words = request([kind, name]).removeprefix(b"*2")
        expect(self.client, b"%b3%b:%d\r\n" % (self._mark, words, count))

    def output_when_held_back(self):
        def sizes(server):
            outputs = [connection.output for connection in server.connections()]
            return [output.size_bytes() for output in outputs if output.full]

        return max(until(lambda: self.server.look(sizes)))


@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize("resp", [2, 3])
def test_its_subscriptions_change_and_the_replies_keep_their_order(path, resp):
    pong = b"+PONG\r\n" if resp == 3 else request([b"pong", b""])
    with Stalled(path, resp) as route:
        send(route.client, b"PING\r\nUNSUBSCRIBE c\r\n")
        route.until_subscribers("c", 0)
        send(route.client, b"SUBSCRIBE d\r\n")
        route.until_subscribers("d", 1)
        send(route.client, b"PSUBSCRIBE p\r\nPUNSUBSCRIBE\r\nUNSUBSCRIBE\r\nGET k\r\n")
        route.until_subscribers("d", 0)

        route.expect_messages()
        expect(route.client, pong)
        route.expect_confirmation(b"unsubscribe", b"c", 0)
        route.expect_confirmation(b"subscribe", b"d", 1)
        route.expect_confirmation(b"psubscribe", b"p", 2)
        route.expect_confirmation(b"punsubscribe", b"p", 1)
        route.expect_confirmation(b"unsubscribe", b"d", 0)
        expect(route.client, b"_\r\n" if resp == 3 else b"$-1\r\n")


@pytest.mark.parametrize("path", PATHS)
def test_it_is_closed_at_the_limit_of_subscribers(path, capfd):
    """Between its requests it often has no subscription, and it gets no message."""
    pair = request([b"SUBSCRIBE", CHANNEL]) + request([b"UNSUBSCRIBE", CHANNEL])
    with Route(path, client_output_buffer_limit=f"pubsub {5 * MiB} 0 0") as route:
        client = route.connect()

        send_until_closed(client, pair)

        closed = r"(\d+) bytes wait .* client-output-buffer-limit pubsub"
        [size] = re.findall(closed, capfd.readouterr().err)
        assert 5 * MiB <= int(size) < 6 * MiB


@pytest.mark.parametrize("path", PATHS)
def test_one_that_reads_at_the_limit_stays(path):
    channel = b"c" * 6 * MiB
    with Stalled(path, limit=f"pubsub {5 * MiB} 0 0") as route:
        send(route.client, request([b"SUBSCRIBE", channel]))
        route.until_subscribers(channel, 1)

        route.expect_messages()
        route.expect_confirmation(b"subscribe", channel, 2)
        send(route.client, b"UNSUBSCRIBE c\r\n")
        route.expect_confirmation(b"unsubscribe", b"c", 1)


@pytest.mark.parametrize("path", ["direct", "router"])
def test_without_a_hard_limit_its_requests_wait_at_the_soft_one(path):
    with Stalled(path, limit=f"pubsub 0 {5 * MiB} 3600") as route:
        send(route.client, request([b"SUBSCRIBE", CHANNEL]), 80)

        assert 4 * MiB < route.output_when_held_back() < 5 * MiB + len(VALUE)


@pytest.mark.parametrize("path", PATHS)
def test_it_can_write_a_long_pipeline_of_other_requests_before_it_reads(path):
    with Stalled(path, resp=3) as route:
        send(route.client, b"UNSUBSCRIBE c\r\n")
        send(route.client, ECHO, COUNT)

        route.expect_messages()
        route.expect_confirmation(b"unsubscribe", b"c", 0)
        expect(route.client, ECHOED, COUNT)


def test_its_other_requests_are_still_held_back():
    with Stalled("direct", resp=3) as route:
        route.other.call("SET", "k", VALUE)

        send(route.client, b"SUBSCRIBE d\r\nGET k\r\n" * 100)

        assert route.output_when_held_back() < (MESSAGES + 2) * len(VALUE)
