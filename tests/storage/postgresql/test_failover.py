"""Which server a standby relays to, and when a server has a lease."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from felixresp.clock import boot_seconds
from felixresp.storage.postgresql.connection.connecting import Address
from felixresp.storage.postgresql.connection.link import Links
from felixresp.storage.postgresql.failover import Election, Progress
from felixresp.storage.postgresql.schema import make_tables
from felixresp.storage.shared import Primary
from tests.server.running import WAIT_S
from tests.storage.postgresql.harness import backend_pid, on_link
from tests.support.postgresql import Postgres
from tests.support.server_process import HOST

from .test_promises import setting


@pytest.fixture
def url(database: str, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setattr("felixresp.storage.postgresql.failover._BEAT_S", 0.02)
    monkeypatch.setattr("felixresp.storage.postgresql.failover._TTL_S", 1.0)
    on_link(database, make_tables)
    return database


class Server:
    """Stands by from the start; ``followed`` are the owners that it was told of."""

    def __init__(self, url: str, node: str, port: int, extra_s: float = 0) -> None:
        self.followed: set[Primary | None] = set()
        self.can_serve = True
        self.deposed = False
        self.progress = Progress()
        self.polls = 0
        self.ownership = Election(
            Links(Address(url), node),
            lambda: self.can_serve,
            lambda: setattr(self, "deposed", True),
            lambda: None,
        )
        self.ownership.extra_s = extra_s
        self.ownership.announce("", port, 0, 0)
        waiting = self.ownership.wait(self.followed.add, self._poll)
        self.owns = asyncio.create_task(asyncio.wait_for(waiting, WAIT_S))

    def _poll(self, _: bool) -> Progress:
        self.polls += 1
        return self.progress

    @property
    def has_lease(self) -> bool:
        return boot_seconds() <= self.ownership.lease_until_s


async def until(holds: Callable[[], object]) -> None:
    async with asyncio.timeout(WAIT_S):
        while not holds():
            await asyncio.sleep(0.01)


@pytest.mark.slow
@pytest.mark.parametrize("extras_s", [(50, 0), (0, 50)])
def test_the_longer_lease_counts_but_no_primary_serves_longer_for_it(
    url: str, extras_s: tuple[float, float], monkeypatch: pytest.MonkeyPatch
) -> None:
    """So even a standby that waits only for the shortest lease is safe."""
    monkeypatch.setattr("felixresp.storage.postgresql.failover._TTL_S", 0.2)
    monkeypatch.setattr("felixresp.storage.postgresql.failover._LEASE_S", 0.15)

    async def run() -> None:
        await (owner := Server(url, "a", 1, extras_s[0])).owns
        standby = Server(url, "b", 2, extras_s[1])
        await until(lambda: Primary(HOST, 1) in standby.followed)
        owner.can_serve = False
        await until(lambda: not owner.has_lease)
        end_s = owner.ownership.lease_until_s
        await until(lambda: standby.ownership.lease_until_s > end_s + 0.6)
        owner.can_serve = True

        await until(lambda: owner.has_lease)
        assert not standby.owns.done()
        await owner.ownership.leave(clean=True)
        await standby.owns  # A handover waits for no lease.

    asyncio.run(run())


@pytest.mark.slow
def test_a_longer_lease_ends_too(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("felixresp.storage.postgresql.failover._LEASE_S", 0.75)

    async def run() -> None:
        await (owner := Server(url, "a", 1, 0.3)).owns
        owner.can_serve = False

        await Server(url, "b", 2).owns
        assert not owner.has_lease

    asyncio.run(run())


@pytest.mark.slow
def test_a_standby_gives_way_to_a_ready_one(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("felixresp.storage.postgresql.failover._YIELD_S", WAIT_S)

    async def run() -> None:
        await (owner := Server(url, "a", 1)).owns
        second, first = Server(url, "b", 2), Server(url, "c", 3)
        second.progress = first.progress = Progress(ready=True)
        second.ownership.gives_way = lambda: True
        first.ownership.may_take_over = lambda: False
        await until(lambda: len(second.ownership.peers) == 2 and first.followed)
        await until(lambda: first.polls > 5)
        await owner.ownership.leave(clean=True)
        polls = second.polls
        await until(lambda: second.polls > polls + 5)
        first.ownership.may_take_over = lambda: True

        await first.owns

    asyncio.run(run())


@pytest.mark.slow
def test_an_owner_that_cannot_serve_is_followed_and_then_deposed(url: str) -> None:
    async def run() -> None:
        await (owner := Server(url, "a", 1)).owns
        standby = Server(url, "b", 2)
        await until(lambda: Primary(HOST, 1) in standby.followed)
        owner.can_serve = False

        await standby.owns
        owner.can_serve = True

        await until(lambda: owner.deposed)

    asyncio.run(run())


def test_servers_that_have_no_heartbeat_in_this_database_are_ignored(url: str) -> None:
    """Their rows may come from a dump, while they serve the original."""

    async def run() -> None:
        await (owner := Server(url, "a", 1)).owns
        other = Server(url, "b", 2)
        await until(lambda: owner.ownership.peers)
        other.owns.cancel()

    async def start_on_the_copy() -> Server:
        await (server := Server(url, "c", 3)).owns
        return server

    asyncio.run(run())
    server = asyncio.run(start_on_the_copy())

    assert server.followed == {None}
    assert server.ownership.peers == []


def test_a_server_that_has_not_joined_yet_is_an_orphan_only_later(url: str) -> None:
    async def run() -> None:
        own, other = Links(Address(url), "a"), Links(Address(url), "b")
        with own.temporary(WAIT_S) as link, other.temporary(WAIT_S) as starting:
            await starting.execute("begin; lock table setting")
            await own.terminate_orphans(link, 3600)
            assert await starting.fetch("select 1")

            query = "select from pg_stat_activity where pid = $1", backend_pid(starting)
            async with asyncio.timeout(WAIT_S):
                while await link.fetch(*query):
                    await own.terminate_orphans(link, 0)

    asyncio.run(run())


def test_two_servers_with_one_address_are_told(
    url: str, caplog: pytest.LogCaptureFixture
) -> None:
    """A standby would relay its clients to itself, again and again."""

    async def run() -> set[Primary | None]:
        await Server(url, "a", 1).owns
        standby = Server(url, "b", 1)
        await until(lambda: "each its own --announce-ip" in caplog.text)
        return standby.followed

    assert asyncio.run(run()) == {None}


def test_without_its_standby_postgresql_gives_no_lease_and_no_failover(
    url: str, postgres: Postgres
) -> None:
    """That standby may have been promoted, and have another owner."""

    async def run() -> None:
        await (owner := Server(url, "a", 1)).owns
        standby = Server(url, "b", 2)
        await until(lambda: owner.ownership.peers)
        with setting(postgres, "synchronous_standby_names", "nobody", ""):
            await until(lambda: not owner.has_lease)
            await until(lambda: boot_seconds() > owner.ownership.lease_until_s + 1)
        await until(lambda: owner.has_lease and standby.has_lease)

        assert not standby.owns.done()

    asyncio.run(run())
