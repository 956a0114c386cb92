"""A router that has stopped leaves no task behind, and starts none."""

from __future__ import annotations

import asyncio
import socket
from contextlib import contextmanager

import pytest

from felixresp.config import Settings
from felixresp.router import health
from felixresp.router.router import Router
from felixresp.server.net.event_loop import Loop
from felixresp.server.tls.certificates import Certificates
from tests.router.running import SECRET, map_of
from tests.support.certificates import Authority
from tests.support.needs import needs
from tests.support.waiting import WAIT_S


@contextmanager
def router_without_a_shard(certificates=None):
    """The router has just accepted a client. Its loop runs only when asked to."""
    client, accepted = socket.socketpair()
    client.settimeout(WAIT_S)
    runner = asyncio.Runner(loop_factory=Loop)
    router = Router(runner.get_loop(), Settings(), SECRET, map_of(0), certificates)
    with client, router.poller.epoll, runner:
        router._set_up(accepted, 0, has_tls=certificates is not None)
        yield runner, router, client


async def tasks_after_stop(router):
    await router.stop()
    await asyncio.sleep(health._TICK_S)  # Timers fire in order: the tick comes first.
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    cancelled = {task for task in tasks if task.cancelling()}
    async with asyncio.timeout(WAIT_S):
        await asyncio.gather(*cancelled, return_exceptions=True)
    return tasks - cancelled


@pytest.mark.parametrize("is_probing", [False, True])
def test_no_probe_outlives_the_router(monkeypatch, is_probing):
    monkeypatch.setattr(health, "_LATE_S", 0)
    with router_without_a_shard() as (runner, router, _):
        if is_probing:
            router.health.suspect(0)

        assert runner.run(tasks_after_stop(router)) == set()


@needs("openssl")
def test_a_client_in_its_tls_handshake_is_disconnected(tmp_path):
    certificate, key = map(str, Authority(tmp_path).issue("server"))
    files = {"tls_cert_file": certificate, "tls_key_file": key}
    certificates = Certificates(Settings(tls_auth_clients="no", **files))
    with router_without_a_shard(certificates) as (runner, router, client):
        assert runner.run(tasks_after_stop(router)) == set()
        assert client.recv(1) == b""


def test_a_stop_waits_for_workers_although_pops_are_held_already(monkeypatch):
    async def stop_twice(router):
        assert router.admit_pop()
        tasks = [
            asyncio.create_task(stop()) for stop in (router.hold_pops, router.stop)
        ]
        for _ in range(10):
            await asyncio.sleep(0)
        assert not router.admit_pop()
        for task in tasks:
            assert task.cancel()  # It was still waiting.
        return [client.closed for client in router._clients.values()]

    monkeypatch.setattr("felixresp.router.router.SAVE_S", WAIT_S)
    monkeypatch.setattr("felixresp.router.router.RECENT_POP_S", WAIT_S)
    with router_without_a_shard() as (runner, router, _):
        assert runner.run(stop_twice(router)) == [False]
        for client in list(router._clients.values()):
            client.close()
