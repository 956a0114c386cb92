"""A server with a network fault of its own is not ready; a shared fault fails none."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
from contextlib import ExitStack, suppress
from math import inf
from types import SimpleNamespace

import pytest
from redis import Redis

from felixresp.config import Settings
from felixresp.server.failover import cut_off
from felixresp.server.failover.peer_checks import PeerChecks
from felixresp.server.net.client_ports import ClientPorts
from felixresp.storage.shared import Primary
from tests.cli.test_probes import why_not
from tests.shards.nodes import Node, is_open, key_in, owners, shards_list
from tests.storage.postgresql.proxy import Proxy
from tests.support.postgresql import store_flags
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.sweeps import long_after
from tests.support.waiting import first_item, until
from tests.support.wire import Lost, Refused, Wire

pytestmark = pytest.mark.slow
UNREACHABLE = f"--bind={HOST}", "--announce-ip=127.0.0.2"


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


def unready(server):
    return why_not("--ready", server.url)


def serves(server):
    with suppress(*Lost, Refused), Wire(server.port) as wire:
        return all(wire.call("INCR", key_in(shard, 2)) for shard in (0, 1))
    return False


def seems_to_serve(port):
    return asyncio.run(PeerChecks(None).why_cut_off([], [(HOST, port)], ""))


def cut(proxy):
    proxy.partitioned = True
    proxy.silence_all()


@pytest.mark.parametrize("shards", long_after(1, [0, 2]))
def test_only_an_outage_of_its_own_fails_the_probe(
    shards, stack, postgres, database, tmp_path
):
    def start(proxy):
        url, flag = proxy.url(database), "--requirepass=secret"
        if shards:
            return stack.enter_context(Node(tmp_path, shards, url, flags=[flag]))
        port = f"--port={free_port()}"  # It must outlast a restart in place.
        server = ServerProcess.start(tmp_path, *store_flags(url), flag, port)
        stack.callback(server.kill)
        return server

    proxies = [stack.enter_context(Proxy(postgres.port)) for _ in range(2)]
    first, second = map(start, proxies)
    until(lambda: not (unready(first) or unready(second)))
    if shards:
        until(lambda: len({p - i for i, p in enumerate(owners(database)) if p}) == 2)
        port = first.shard_port(0)
    else:
        port = first.port
        with Redis(HOST, port, password="secret", socket_timeout=30) as client:
            until(lambda: client.info()["servers_standing_by"])

    for proxy in proxies:
        cut(proxy)
    until(lambda: not seems_to_serve(port))
    for _ in range(3):  # Each takes as long as one of the servers' own checks.
        assert not seems_to_serve(port)
        assert (unready(first), unready(second)) == ("", "")
        assert is_open(first.port)
        assert is_open(second.port)

    proxies[1].partitioned = False
    until(lambda: "it is cut off from PostgreSQL, and" in unready(first))
    assert not why_not("--live", first.url)
    until(lambda: not unready(second))
    until(lambda: not is_open(first.port))
    assert not why_not("--live", first.url)  # The manifests' liveness probe.
    until(lambda: is_open(second.port))
    assert not shards or is_open(first.shard_port(0))

    proxies[0].partitioned = False
    # A probe that meets its restart in place gets no reply, and has to be repeated.
    until(lambda: not why_not("--ready", first.url, 2))
    until(lambda: seems_to_serve(first.port))


def test_a_node_that_nobody_reaches_keeps_no_shard(stack, database, tmp_path):
    good = stack.enter_context(Node(tmp_path, 2, database))
    until(lambda: serves(good))
    bad = stack.enter_context(Node(tmp_path, 2, database, flags=UNREACHABLE))
    reason = (
        f"the node at {HOST}:{good.redirect_port} cannot reach the one at"
        f" 127.0.0.2:{bad.redirect_port}"
    )

    until(lambda: unready(bad) == reason)
    assert reason in shards_list(database)["warnings"]
    assert "handed over" not in good.log
    assert serves(good)
    assert not unready(good)
    assert serves(bad)  # Its routers reach all shards, so they refuse no client.

    good.kill()
    until(lambda: not unready(bad) and serves(bad))

    good.start()
    until(lambda: owners(database) == [good.shard_port(0), good.shard_port(1)])
    until(lambda: not unready(good) and serves(good))


def test_a_standby_has_to_reach_its_primary(stack, database, tmp_path):
    flags = store_flags(database)
    primary = stack.enter_context(ServerProcess.start(tmp_path, *flags, *UNREACHABLE))
    standby = stack.enter_context(ServerProcess.start(tmp_path, *flags))

    reason = f"it cannot reach the primary at 127.0.0.2:{primary.port}"
    until(lambda: unready(standby) == reason)
    assert not unready(primary)
    until(lambda: not is_open(standby.port))

    primary.kill()
    until(lambda: not unready(standby) and serves(standby))


def test_an_open_port_is_no_answer_and_a_closed_one_no_sign_of_a_fault():
    async def check(silent, closed):
        checks = PeerChecks(None)
        assert await checks.accepts(silent)
        assert not await checks.answers(silent)
        assert await checks.why_cut_off([closed], [closed], "") == ""
        assert await checks.why_cut_off([closed], [closed], "known") == "known"

    with socket.create_server((HOST, 0)) as listener:
        asyncio.run(check(listener.getsockname(), (HOST, free_port())))


def test_peers_are_still_asked_after_a_restart_in_place(tmp_path, monkeypatch):
    def first_fault(store):
        relay = SimpleNamespace(primary=None)
        faults = asyncio.Queue()
        monkeypatch.setattr(cut_off, "report_fault", faults.put_nowait)
        watch = cut_off.CutOffWatch(store, relay, None, None, ClientPorts([], None))
        return first_item(faults, watch._keep_checking())

    monkeypatch.setattr(cut_off, "RESTART_ENVIRONMENT", inherited := {})
    monkeypatch.setattr(cut_off, "_GRACE_S", 0)
    with ServerProcess.start(tmp_path) as other:
        peers = [SimpleNamespace(host=HOST, port=other.port)]
        assert first_fault(SimpleNamespace(lease_until_s=inf, peers=peers)) == ""
        for name, value in inherited.items():
            monkeypatch.setenv(name, value)

        restarted = SimpleNamespace(lease_until_s=0, peers=[])
        until(lambda: f"{HOST}:{other.port} serves" in first_fault(restarted))


def test_a_hung_shard_does_not_keep_its_node_from_stopping(tmp_path):
    with Node(tmp_path, 2, flags=["--hung-primary-ms=1000"]) as node:
        os.kill(node.children()["shard 1"], signal.SIGSTOP)

        assert node.stop() == 0
        assert "shard 1 hangs, and is killed" in node.log


@pytest.mark.parametrize("takes_over", [False, True])
def test_a_takeover_during_the_check_ends_a_standbys_fault(takes_over, monkeypatch):
    old, here = Primary("old", 1), Primary("here", 1)
    relay = SimpleNamespace(primary=old, reached=None)

    async def accepts(_checks, _address):
        if takes_over:
            relay.primary = relay.reached = here
        return False

    monkeypatch.setattr(PeerChecks, "accepts", accepts)
    watch = cut_off.CutOffWatch(None, relay, Settings(), None, ClientPorts([], None))
    watch._reached_s = -inf

    fault = asyncio.run(watch._why_primary_is_unreachable())

    assert fault == ("" if takes_over else "it cannot reach the primary at old:1")
