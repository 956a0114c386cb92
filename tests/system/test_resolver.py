"""A name is looked up for each connection, and its last answer outlasts DNS."""

import asyncio
import socket
import subprocess
import sys

import pytest

from felixresp.system import resolver
from felixresp.system.base_loop import run_on_base_loop
from tests.support.name_server import NameServer
from tests.support.waiting import WAIT_S, until

OLD, NEW = ["192.0.2.1"], ["192.0.2.2"]


@pytest.fixture
def dns(monkeypatch):
    monkeypatch.setattr(resolver, "_SLOW_S", WAIT_S)
    server = NameServer(monkeypatch)
    server.answer = OLD
    return server


def look_up(dns, timeout_s=WAIT_S):
    async def ask():
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(timeout_s):
            found = await loop.getaddrinfo(dns.name, 5432, type=socket.SOCK_STREAM)
        return [host for *_, (host, _) in found]

    return run_on_base_loop(ask())


def test_a_name_that_moves_is_followed_at_once(dns):
    assert look_up(dns) == OLD
    dns.answer = NEW

    assert look_up(dns) == NEW


def test_the_last_answer_serves_until_a_slow_lookup_ends(dns, monkeypatch):
    look_up(dns)
    monkeypatch.setattr(resolver, "_SLOW_S", 0)
    dns.answer = NEW

    with dns.down():
        assert [look_up(dns) for _ in range(3)] == [OLD] * 3
        until(lambda: dns.lookups > 1)
        assert dns.lookups == 2

    until(lambda: look_up(dns) == NEW)


def test_a_lookup_outlasts_its_callers_timeout(dns):
    with dns.down():
        for _ in range(2):
            with pytest.raises(TimeoutError):
                look_up(dns, timeout_s=0.01)
        assert until(lambda: dns.lookups) == 1

    assert look_up(dns) == OLD


def test_the_last_answer_serves_while_no_name_server_answers(dns):
    look_up(dns)
    dns.answer = socket.EAI_AGAIN

    assert look_up(dns) == OLD


def test_a_name_that_is_removed_leads_nowhere(dns):
    look_up(dns)

    for dns.answer in (socket.EAI_NONAME, socket.EAI_AGAIN):
        with pytest.raises(socket.gaierror) as raised:
            look_up(dns)
        assert raised.value.errno == dns.answer


def test_a_lookup_does_not_delay_the_exit():
    program = """
import asyncio, socket, threading
from felixresp.system.base_loop import run_on_base_loop
socket.getaddrinfo = lambda *_: threading.Event().wait()
async def main():
    lookup = asyncio.get_running_loop().getaddrinfo("db.example", 5432)
    done, _ = await asyncio.wait([asyncio.create_task(lookup)], timeout=0.01)
    assert not done
run_on_base_loop(main())
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=WAIT_S)
