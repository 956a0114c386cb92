"""A name is looked up for each connection, also while lookups are slow."""

import asyncio
import socket
import subprocess
import sys
from threading import Thread

import pytest

from felixresp.storage.postgresql.connection import resolver
from felixresp.storage.postgresql.connection.resolver import run_with_resolver
from tests.support.waiting import WAIT_S, until

OLD, NEW = ["192.0.2.1"], ["192.0.2.2"]


@pytest.fixture(autouse=True)
def _first_answer(dns):
    dns.answer = OLD


def look_up(dns, timeout_s=WAIT_S):
    async def ask():
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(timeout_s):
            found = await loop.getaddrinfo(dns.name, 5432, type=socket.SOCK_STREAM)
        return [host for *_, (host, _) in found]

    return run_with_resolver(ask())


def test_a_name_that_moves_is_followed_at_once(dns):
    assert look_up(dns) == OLD
    dns.answer = NEW

    assert look_up(dns) == NEW


def test_an_old_answer_is_not_used_while_a_lookup_hangs(dns):
    look_up(dns)
    dns.answer = NEW

    with dns.down():
        for _ in range(2):
            with pytest.raises(TimeoutError):
                look_up(dns, timeout_s=0.01)
        until(lambda: dns.lookups > 1)
        assert dns.lookups == 2  # It has outlasted its first caller.

    assert look_up(dns) == NEW


def test_slow_lookups_run_back_to_back_until_one_is_quick(dns, monkeypatch, caplog):
    monkeypatch.setattr(resolver, "_SLOW_S", 0)

    with dns.down():
        dns.let_one_end()
        assert look_up(dns) == OLD
        until(lambda: dns.lookups == 2)
        dns.answer = NEW
        assert look_up(dns) == OLD

        dns.let_one_end()
        until(lambda: dns.lookups == 3)
        assert look_up(dns) == NEW

        dns.answer = socket.EAI_NONAME
        dns.let_one_end()
        until(lambda: dns.lookups == 4)
        with pytest.raises(socket.gaierror) as raised:
            look_up(dns)
        assert raised.value.errno == socket.EAI_NONAME
        monkeypatch.setattr(resolver, "_SLOW_S", WAIT_S)
        dns.answer = NEW

    dns.until_unused()
    dns.answer = OLD
    assert look_up(dns) == OLD
    (line,) = caplog.messages
    assert line.startswith(f"the DNS lookup of {dns.name} took")


def test_a_lookup_does_not_delay_the_exit():
    program = """
import asyncio, socket, threading
from felixresp.storage.postgresql.connection.resolver import run_with_resolver
socket.getaddrinfo = lambda *_: threading.Event().wait()
async def main():
    lookup = asyncio.get_running_loop().getaddrinfo("db.example", 5432)
    done, _ = await asyncio.wait([asyncio.create_task(lookup)], timeout=0.01)
    assert not done
run_with_resolver(main())
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=WAIT_S)


def test_an_answer_just_before_a_timeout_earns_another_attempt(dns):
    async def attempt_twice():
        loop = asyncio.get_running_loop()
        with resolver.Attempts() as attempts:
            with dns.down(), pytest.raises(TimeoutError):
                async with asyncio.timeout(0.01):
                    await loop.getaddrinfo(dns.name, 5432, type=socket.SOCK_STREAM)
            may_succeed = [attempts.note_timeout()]
            for _ in range(2):
                await loop.getaddrinfo(dns.name, 5432, type=socket.SOCK_STREAM)
                may_succeed.append(attempts.note_timeout())
        return may_succeed

    assert run_with_resolver(attempt_twice()) == [True, True, False]


def test_a_name_is_looked_up_at_the_limit_of_threads(dns, monkeypatch):
    def refuse(_thread):
        msg = "can't start new thread"
        raise RuntimeError(msg)

    monkeypatch.setattr(Thread, "start", refuse)

    assert look_up(dns) == OLD
    dns.answer = NEW
    assert look_up(dns) == NEW
