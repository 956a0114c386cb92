"""The store harness on a database of its own, in the tests' shared PostgreSQL."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection

from felixresp.config import Settings
from felixresp.storage.base import Recovered
from felixresp.storage.postgresql.connection.connecting import Address
from felixresp.storage.postgresql.connection.link import Link, Links
from felixresp.storage.postgresql.store import PostgresStore
from tests.server.running import WAIT_S
from tests.storage.harness import StoreHarness
from tests.support.postgresql import ALONE
from tests.support.waiting import Deadline


def on_link[T](
    url: str, job: Callable[[Link], Awaitable[T]], allowed: Collection[str] = ALONE
) -> T:
    """Run the job on a connection such as a server has."""

    async def run() -> T:
        with Links(Address(url, allowed), "test").temporary(WAIT_S) as link:
            return await job(link)

    return asyncio.run(run())


class PostgresHarness(StoreHarness):
    """Its loop runs while something is to be finished."""

    store: PostgresStore

    def __init__(self, url: str, settings: Settings) -> None:
        super().__init__(settings)
        self.loop = asyncio.new_event_loop()
        self.url = url
        self._make_store()

    def _make_store(self) -> None:
        self.store = PostgresStore(Address(self.url, ALONE), self.settings, self.loop)

    def finish(self) -> None:
        async def finish() -> None:
            deadline = Deadline()
            while not self.store._commits.idle:
                deadline.check()
                await asyncio.sleep(0.001)

        self.loop.run_until_complete(asyncio.wait_for(finish(), WAIT_S))

    def add(self, entries: int) -> int:
        """Each in a frame of its own; the number of the newest."""
        for _ in range(entries):
            self.append()
            self.commit()
            self.finish()
        return self.store._commits.seq

    def close(self) -> None:
        self.store.close()
        self.loop.run_until_complete(asyncio.sleep(0))  # Its sockets close then.
        self.loop.close()

    def crash(self) -> Recovered:
        self.replace_store()
        return self.open()

    def replace_store(self) -> None:
        """A crash, and a store that is not open yet."""
        checkpoint = self.store._checkpointer._checkpoint
        if checkpoint is not None and checkpoint.running:
            checkpoint.throttle(WAIT_S)  # No real crash leaves its thread running.
        self.store.abandon()
        self.durable.clear()
        self._make_store()

    def stop(self) -> Recovered:
        self.store.close()
        self.durable.clear()
        self._make_store()
        return self.open()


def backend_pid(link: Link) -> int:
    return link._connection.get_server_pid()
