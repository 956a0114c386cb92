"""Deadlines: silent and slow connections, and the backends that they leave behind."""

from __future__ import annotations

import asyncio
import time

import pytest

from felixresp.storage.postgresql import commits
from felixresp.storage.postgresql.connection import link
from felixresp.storage.postgresql.connection.connecting import Address
from felixresp.storage.postgresql.connection.link import Links
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness
from tests.storage.postgresql.messages import Message
from tests.storage.postgresql.proxy import Proxy, Verdict
from tests.support.postgresql import Postgres, query
from tests.support.waiting import WAIT_S, until

from .test_promises import setting

GIVEN_UP = 12
WAITING = """
select pid from pg_stat_activity
where datname = current_database() and query ~ 'update partition'
    and state = 'active' and pid <> pg_backend_pid()
"""


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(link, "_TICK_S", 0.01)
    monkeypatch.setattr(commits, "_SILENCE_S", 0.1)


@pytest.mark.slow
@pytest.mark.usefixtures("impatient")
def test_commits_that_are_given_up_leave_no_backend_behind(
    postgres: Postgres, database: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(link, "_SILENCE_MAX_S", 0.1)
    harness = PostgresHarness(database, small())
    harness.open()
    seen: set[tuple[int]] = set()
    left = 0

    def many_were_given_up() -> bool:
        nonlocal left
        harness.loop.run_until_complete(asyncio.sleep(0.05))
        seen.update(waiting := query(database, WAITING))
        left = len(waiting)
        return len(seen) >= GIVEN_UP

    with setting(postgres, "synchronous_standby_names", "nobody", ""):
        until(lambda: query(database, "show synchronous_standby_names") != [("",)])
        harness.append()
        harness.commit()
        until(many_were_given_up)
    harness.finish()

    assert left < GIVEN_UP
    assert harness.durable == [1]
    harness.close()


@pytest.mark.usefixtures("impatient")
def test_a_commit_that_is_slower_than_the_deadline_gets_through(
    postgres: Postgres, database: str
) -> None:
    def delay(data: bytes, from_server: bool) -> bool:
        if not from_server and b"vvvv" in data:
            time.sleep(0.5)
        return False

    with Proxy(postgres.port, delay) as proxy:
        harness = PostgresHarness(proxy.url(database), small())
        harness.open()
        harness.add(1)
        harness.crash()

        assert harness.stream().length == 1
        harness.close()


def test_a_statement_has_no_deadline_while_its_bytes_move(database: str) -> None:
    """The rows trickle in for four times as long as the link may be silent."""
    rows = "select repeat('x', 20000), pg_sleep(0.05) from generate_series(1, 80)"

    async def run() -> int:
        with Links(Address(database), "test").temporary(1.0) as one:
            count = len(await one.fetch(rows))
            with pytest.raises(TimeoutError):
                await one.fetch(f"select pg_sleep({WAIT_S})")
        return count

    assert asyncio.run(run()) == 80


def test_a_backend_that_never_gets_its_sync_message_is_terminated(
    postgres: Postgres, database: str
) -> None:
    """It holds the partition's row, and no timeout of PostgreSQL applies to it."""

    def lose_sync(message: Message) -> Verdict:
        ends_frame = message.kind == "Sync" and b"vvvv" in message.parameters
        return Verdict.SILENCE if ends_frame and not proxy.broken else Verdict.PASS

    with Proxy(postgres.port, on_message=lose_sync) as proxy:
        harness = PostgresHarness(proxy.url(database), small())
        harness.open()
        harness.add(2)
        harness.crash()

        assert (proxy.broken, harness.stream().length) == (1, 2)
        harness.close()
