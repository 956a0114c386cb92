"""DNS lookups that outlast a dead name server, and put a silent address last.

Every connection looks its name up anew: an old answer could lead to a former primary. A
name server that is down delays each lookup by 5 s, which is longer than most timeouts.
So a lookup goes on without its caller. While lookups are that slow they run back to
back, and connections take the latest answer.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Coroutine
from concurrent.futures import Future
from contextvars import ContextVar
from copy import copy
from functools import lru_cache
from threading import Lock, Thread
from typing import Any, Final

from felixresp.clock import seconds
from felixresp.system.base_loop import BaseLoop

_LOG = logging.getLogger(__name__)
_SLOW_S = 1.0
_NAMES_MAX: Final = 1024

AddressInfo = tuple[Any, ...]  # An item of getaddrinfo's list.
_Answer = list[AddressInfo] | Exception


class _Name:
    """The lookups of one query. All event loops of a process share them."""

    def __init__(self, *query: Any) -> None:
        # The addresses that have timed out, the most recent last.
        self.silent: list[AddressInfo] = []
        self._query = query
        self._answer: Future[_Answer] | None = None  # Set while a thread looks up.
        self._starting = Lock()

    async def resolve(self) -> list[AddressInfo]:
        answer = await asyncio.wrap_future(self._begin_lookup())
        if isinstance(answer, Exception):
            raise copy(answer)  # A shared error would collect its callers' tracebacks.
        silent = self.silent = [each for each in self.silent if each in answer]
        return [each for each in answer if each not in silent] + silent

    def _begin_lookup(self) -> Future[_Answer]:
        """Start a thread, unless one is running."""
        with self._starting:
            if self._answer is None:
                first: Future[_Answer] = Future()
                first.set_running_or_notify_cancel()  # No waiter can cancel it now.
                try:
                    # An executor's thread would delay the exit of the process.
                    Thread(target=self._look_up, args=(first,), daemon=True).start()
                except RuntimeError:  # At the limit of threads: block, but connect.
                    first.set_result(self._ask())
                    return first
                self._answer = first
            return self._answer

    def _ask(self) -> _Answer:
        try:
            return list(socket.getaddrinfo(*self._query))
        except Exception as error:
            return copy(error)

    def _look_up(self, first: Future[_Answer]) -> None:
        """Repeat the lookup until it is quick."""
        is_slow = True
        while is_slow:
            began_s, latest = seconds(), Future[_Answer]()
            latest.set_result(self._ask())
            took_s = seconds() - began_s
            is_slow = took_s >= _SLOW_S
            with self._starting:
                self._answer = latest if is_slow else None

            if not first.done():
                first.set_result(latest.result())
                if is_slow:
                    _LOG.warning(
                        "the DNS lookup of %s took %s s: check the name servers",
                        self._query[0],
                        round(took_s),
                    )


_name_of = lru_cache(_NAMES_MAX)(_Name)
_ATTEMPTS: Final[ContextVar[Attempts | None]] = ContextVar("attempts", default=None)


class ResolvingLoop(BaseLoop):
    """The event loop for connections to PostgreSQL. asyncpg asks it for addresses."""

    async def getaddrinfo(self, host: Any, port: Any, **options: int) -> Any:
        keys = "family", "type", "proto", "flags"
        name = _name_of(host, port, *(options.get(key, 0) for key in keys))
        attempts = _ATTEMPTS.get()
        return await (name.resolve() if attempts is None else attempts.resolve(name))


def run_with_resolver[T](work: Coroutine[Any, Any, T]) -> T:
    """Like ``asyncio.run``, for work that connects to a host by its name."""
    with asyncio.Runner(loop_factory=ResolvingLoop) as runner:
        return runner.run(work)


class Attempts:
    """Follows the lookups of a ``with`` block that connects with asyncpg.

    asyncio tries a name's addresses in turn, with no timeout for each. So a silent
    address uses up the whole attempt, and the next attempt must begin with another.
    """

    def __init__(self) -> None:
        # The last name that the current attempt has resolved, with its addresses.
        self._last: tuple[_Name, list[AddressInfo]] | None = None
        self._resolved: set[_Name] = set()
        # For each name with a timeout, the addresses that are yet to be tried.
        self._untried: dict[_Name, list[AddressInfo]] = {}
        self._awaited: set[_Name] = set()  # Names whose lookup outlasted an attempt.
        self.was_slow = False  # A lookup has taken much of this attempt's time.

    def __enter__(self) -> Attempts:
        self._token = _ATTEMPTS.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        _ATTEMPTS.reset(self._token)

    async def resolve(self, name: _Name) -> list[AddressInfo]:
        self._last, began_s = None, seconds()
        waits_again = name in self._awaited
        try:
            addresses = await name.resolve()
        except asyncio.CancelledError:
            self._awaited.add(name)
            self.was_slow = True
            raise

        self._awaited.discard(name)
        self.was_slow |= waits_again or seconds() - began_s >= _SLOW_S
        self._last = name, addresses
        self._resolved.add(name)
        return addresses

    def note_timeout(self) -> bool:
        """Put the attempt's first address last. Returns whether another attempt may
        succeed: an address is untried, or a slow lookup has taken this one's time."""
        if self._last is not None:
            name, (first, *others) = self._last
            name.silent = [*(each for each in name.silent if each != first), first]
            untried = self._untried.get(name, others)
            self._untried[name] = [each for each in untried if each != first]
        was_slow, self.was_slow, self._last = self.was_slow, False, None
        return was_slow or any(self._untried.values())

    def restore_order(self) -> None:
        """Forget which addresses were silent. Those that answered have refused us or
        are read-only, so a silent one may be better."""
        for name in self._resolved:
            name.silent = []
