"""How a router finds a shard's owner: all run on threads of this process."""

from __future__ import annotations

import asyncio
import socket

import pytest

from conformance.wire import ConnectionClosed
from felixresp.router import dialer
from felixresp.server.net import link_queue
from tests.router.running import RunningRouter, map_of, shard
from tests.shards.nodes import key_in
from tests.support.server_process import HOST
from tests.support.waiting import WAIT_S

UPPER = key_in(1, 2).encode()


@pytest.fixture(autouse=True)
def _patient(monkeypatch):
    monkeypatch.setattr(dialer, "HOLD_S", WAIT_S)


def test_requests_are_held_until_their_shard_has_an_owner():
    with (
        shard(0, 2) as lower,
        shard(1, 2) as upper,
        RunningRouter(map_of(lower.port, 0)) as router,
    ):
        clients = [router.connect() for _ in range(3)]
        for client in clients:
            client.send(b"INCR", UPPER)
        router.until_retrying(1)
        assert router.connect().call(b"PING").text == b"PONG"

        router.follow(map_of(lower.port, upper.port))

        assert {client.read().text for client in clients} == {b"1", b"2", b"3"}


def test_a_crowds_links_are_opened_a_few_at_a_time(monkeypatch):
    connect, opening, counts = dialer.Dialer._connect, set(), []

    async def counted(self, *args):
        opening.add(args)
        counts.append(len(opening))
        while len(self._router._clients) < 6:
            await asyncio.sleep(0.001)
        opened = await connect(self, *args)
        opening.remove(args)
        return opened

    monkeypatch.setattr(dialer.Dialer, "_connect", counted)
    monkeypatch.setattr(link_queue, "_OPENING_MAX", 2)
    with shard(0, 1) as only, RunningRouter(map_of(only.port)) as router:
        clients = [router.connect() for _ in range(6)]

        assert {client.call(b"PING").text for client in clients} == {b"PONG"}
        assert max(counts) == 2


def test_a_request_is_not_held_for_ever(monkeypatch):
    monkeypatch.setattr(dialer, "HOLD_S", 0.05)

    with RunningRouter(map_of(0)) as router, pytest.raises(ConnectionClosed):
        router.connect().call(b"PING")


def test_a_shard_that_was_split_refuses_a_router_with_the_old_map():
    with (
        shard(0, 2) as lower,
        shard(1, 2) as upper,
        RunningRouter(map_of(lower.port)) as router,
    ):
        client = router.connect()
        client.send(b"INCR", UPPER)
        router.until_retrying(0)

        router.follow(map_of(lower.port, upper.port))

        assert client.read().raw == b":1\r\n"
        assert upper.connect().call("GET", UPPER) == b"1"


@pytest.mark.slow
def test_a_request_at_a_silent_owner_is_not_sent_to_the_next():
    with (
        shard(0, 1) as old,
        shard(0, 1) as new,
        RunningRouter(map_of(old.port)) as router,
    ):
        client = router.connect()
        client.call(b"PING")

        with old.stopped():
            client.send(b"INCR", b"n")
            router.follow(map_of(new.port))
            with pytest.raises(ConnectionClosed):
                client.read()

        assert router.connect().call(b"INCR", b"n").raw == b":1\r\n"


def test_a_single_shard_gets_everything():
    with shard(0, 1) as only, RunningRouter(map_of(only.port)) as router:
        client = router.connect()

        assert client.call(b"MSET", b"a", b"1", b"b", b"2").text == b"OK"
        assert client.call(b"CLIENT", b"TRACKING", b"ON").text == b"OK"
        assert only.look(lambda server: server.shard.cross_slot_requests) == 2


def test_an_owner_without_a_supervisor_gets_the_clients_bytes():
    with (
        shard(0, 1) as old,
        RunningRouter(map_of(old.port, supervised=False)) as router,
    ):
        client = router.connect()

        client.send_raw(b"SELECT 3\r\nCLIENT INFO\r\n")
        client._socket.shutdown(socket.SHUT_WR)

        assert client.read().text == b"OK"
        line = client.read().text.decode()
        assert f" addr={HOST}:{client._socket.getsockname()[1]} " in line
        assert " db=3 " in line
        with pytest.raises(ConnectionClosed):
            client.read()


def test_protected_mode_goes_by_the_clients_address(monkeypatch):
    preamble = dialer.Dialer._preamble

    def from_afar(self, link, row):
        link.client.address = b"192.0.2.1:1234"
        return preamble(self, link, row)

    monkeypatch.setattr(dialer.Dialer, "_preamble", from_afar)
    with (
        shard(0, 1) as only,
        RunningRouter(map_of(only.port)) as router,
    ):
        client = router.connect()

        assert client.read().raw.startswith(b"-DENIED protected-mode is on")
        with pytest.raises(ConnectionClosed):
            client.read()


def test_a_guest_has_small_limits_until_it_signs_in():
    with (
        shard(0, 1, requirepass="pw") as only,
        RunningRouter(map_of(only.port)) as router,
    ):
        guest, member = router.connect(), router.connect()

        guest.send_raw(b"GET a\r\n*11\r\n")
        member.send_raw(b"AUTH pw\r\n*11\r\n$6\r\nEXISTS\r\n" + b"$1\r\na\r\n" * 10)

        assert guest.read().raw.startswith(b"-NOAUTH")
        assert guest.read().raw.endswith(b"unauthenticated multibulk length\r\n")
        assert [member.read().raw for _ in range(2)] == [b"+OK\r\n", b":0\r\n"]


@pytest.mark.parametrize(("at_router", "at_shard"), [(1, 9), (9, 1)])
def test_maxclients_holds_at_the_router_and_at_the_shard(at_router, at_shard, capfd):
    with (
        shard(0, 1, maxclients=at_shard) as only,
        RunningRouter(map_of(only.port), maxclients=at_router) as router,
    ):
        router.connect().call(b"PING")

        assert router.connect().read().raw == b"-ERR max number of clients reached\r\n"
    assert capfd.readouterr().err.count("clients are refused: 1 are connected") == 1
