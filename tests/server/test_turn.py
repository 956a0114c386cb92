"""What is put off to the end of a turn."""

from __future__ import annotations

import asyncio

from felixresp.config import Settings
from felixresp.server.timers import Timer
from felixresp.server.turn import Turn
from tests.server.running import RunningServer
from tests.support.memory_store import MemoryStore


def test_each_callback_runs_once_at_the_end_in_order() -> None:
    async def scenario() -> list[str]:
        ran: list[str] = []
        turn = Turn(asyncio.get_running_loop())
        first, second = (lambda: ran.append("first")), (lambda: ran.append("second"))

        turn.begin()
        turn.at_end(first)
        turn.at_end(second)
        turn.at_end(first)
        assert ran == []
        turn.end()
        return ran

    assert asyncio.run(scenario()) == ["first", "second"]


def test_short_replies_of_one_turn_leave_together() -> None:
    with RunningServer(MemoryStore(Settings())) as running:
        alice, bob = running.connect(), running.connect()
        ids = [client.call("CLIENT", "ID") for client in (alice, bob)]

        with running.stopped():
            alice.send("CLIENT", "LIST", "ID", ids[1])
            bob.send("CLIENT", "LIST", "ID", ids[0])

        # Whoever came second saw that the other's reply had not left.
        assert {b" omem=0 " in each.read() for each in (alice, bob)} == {True, False}


def test_nothing_is_alone_in_a_turn_that_is_over() -> None:
    async def scenario() -> bool:
        turn = Turn(asyncio.get_running_loop())

        turn.begin()
        turn.alone = True
        turn.end()
        return turn.alone

    assert not asyncio.run(scenario())


def test_outside_a_turn_the_end_comes_when_the_loop_is_free() -> None:
    async def scenario() -> None:
        ran = asyncio.Event()
        turn = Turn(asyncio.get_running_loop())

        turn.at_end(ran.set)

        assert not ran.is_set()
        await ran.wait()

    asyncio.run(scenario())


def test_the_timer_moves_to_what_is_due_earlier_and_looks_again() -> None:
    async def scenario() -> list[int]:
        loop = asyncio.get_running_loop()
        now_ms = 0
        due_ms = 3_600_000
        fired: list[int] = []
        over = asyncio.Event()

        def fire() -> None:
            nonlocal due_ms
            fired.append(now_ms)
            due_ms = 3_600_000
            over.set()

        turn = Turn(loop)
        timer = Timer(loop, turn, lambda: now_ms, lambda: due_ms, fire)
        timer.touch()
        due_ms = 1
        timer.touch()
        await over.wait()
        timer.cancel()
        return fired

    assert asyncio.run(scenario()) == [0]
