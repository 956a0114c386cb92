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
from tests.storage.postgresql.harness import on_link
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

    def __init__(self, url: str, node: str, port: int) -> None:
        self.followed: set[Primary | None] = set()
        self.can_serve = True
        self.deposed = False
        self.ownership = Election(
            Links(Address(url), node),
            lambda: self.can_serve,
            lambda: setattr(self, "deposed", True),
            lambda: None,
        )
        self.ownership.announce("", port, 0, 0)
        waiting = self.ownership.wait(self.followed.add, lambda _: Progress())
        self.owns = asyncio.create_task(asyncio.wait_for(waiting, WAIT_S))

    @property
    def has_lease(self) -> bool:
        return boot_seconds() <= self.ownership.lease_until_s


async def until(holds: Callable[[], object]) -> None:
    async with asyncio.timeout(WAIT_S):
        while not holds():
            await asyncio.sleep(0.01)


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
