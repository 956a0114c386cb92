"""redis-py on a keyspace whose clock the test moves, for examples that take minutes."""

from __future__ import annotations

import re

import redis

from felixresp.commands.context import Block
from tests.commands.clock import ClockedDriver
from tests.commands.decode import NIL
from tests.docs.support.pages import Page


class ClockedClient(redis.Redis):
    """One connection. A read that would block returns nothing."""

    def __init__(self, clock: ClockedDriver) -> None:
        super().__init__(unix_socket_path="/nonexistent", protocol=2)
        self._driver = clock.driver
        self._client = clock.driver.connect()

    def execute_command(self, name, *args, **options):
        words = list(map(self.get_encoder().encode, [*name.split(), *args]))
        reply = self._driver.show(words, client=self._client)
        if reply == NIL or isinstance(reply, Block):
            reply = None
        if isinstance(reply, str) and reply.startswith("!"):
            raise redis.ResponseError(reply[1:])
        options.pop("keys", None)
        parse = self.response_callbacks.get(name)
        return parse(reply, **options) if parse else reply

    def take(self, name: str, stream: str = "jobs") -> list[str]:
        """Poll the group ``workers``, and return the IDs."""
        reply = self.xreadgroup("workers", name, {stream: ">"})
        return [id_ for _, jobs in reply for id_, _ in jobs]

    def die(self) -> None:
        self._driver.keyspace.detach(self._client.id, self._driver.now_ms)


def typed(page: Page, heading: str, who: str = "[a-z]+") -> str:
    """The commands of the redis-cli session under a heading, one a line."""
    [session] = page.blocks("console", heading)
    return "\n".join(re.findall(f"(?m)^(?:{who})> (.*)", session))


def comes_after(clock: ClockedDriver, ms: int, stream: str = "jobs") -> list[str]:
    """The jobs that another worker gets after that time, having got none before."""
    other = ClockedClient(clock)
    clock.advance(ms - 1)
    assert other.take("other", stream) == []
    clock.advance(1)
    return other.take("other", stream)
