"""DNS lookups that outlast a dead name server, and put a silent address last.

Every connection looks its name up anew, so a name that moves is followed. A name server
that is down delays each lookup by 5 s, which is longer than most timeouts. So a lookup
goes on without its caller, and the last answer serves until it ends.
"""

from __future__ import annotations

import asyncio
import socket
from concurrent.futures import Future
from contextvars import ContextVar
from copy import copy
from functools import lru_cache
from threading import Lock, Thread
from time import monotonic
from typing import Any, Final

_SLOW_S = 0.25  # A lookup that takes longer is not awaited, if there is a last answer.
_FIRST_ANSWER_S = 30.0  # How long attempts to connect go on for a name's first answer.
_NAMES_MAX: Final = 1024

AddressInfo = tuple[Any, ...]  # An item of getaddrinfo's list.
_Lookup = Future[list[AddressInfo] | Exception]


class _Name:
    """The last answer to one query. All event loops of a process share it."""

    def __init__(self, *query: Any) -> None:
        self.first_asked_s = self._asked_s = monotonic()
        self.silent: list[AddressInfo] = []  # In the order of their last timeouts.
        self._query = query
        self._addresses: list[AddressInfo] = []
        self._lookup: _Lookup | None = None
        self._starting = Lock()

    @property
    def is_known(self) -> bool:
        return bool(self._addresses)

    async def resolve(self) -> list[AddressInfo]:
        last, lookup = self._addresses, self._begin_lookup()
        waiter = asyncio.wrap_future(lookup)
        wait_s = self._asked_s + _SLOW_S - monotonic() if last else None
        try:
            await asyncio.wait([waiter], timeout=wait_s)
        finally:
            waiter.cancel()
        answer = lookup.result() if lookup.done() else last
        if isinstance(answer, Exception):
            raise copy(answer)  # A stored error would keep its traceback's frames.
        silent = [each for each in self.silent if each in answer]
        self.silent = silent
        return [each for each in answer if each not in silent] + silent

    def _begin_lookup(self) -> _Lookup:
        """Return the lookup that is under way, or a new one."""
        with self._starting:
            if self._lookup is None or self._lookup.done():
                lookup: _Lookup = Future()
                lookup.set_running_or_notify_cancel()  # No waiter can cancel it now.
                # An executor's thread would delay the exit of the process.
                Thread(target=self._look_up, args=(lookup,), daemon=True).start()
                self._lookup, self._asked_s = lookup, monotonic()
            return self._lookup

    def _look_up(self, lookup: _Lookup) -> None:
        try:
            self._addresses = list(socket.getaddrinfo(*self._query))
        except Exception as error:
            # A name may be removed to keep clients away from a former primary.
            if getattr(error, "errno", None) != socket.EAI_AGAIN:
                self._addresses = []
            lookup.set_result(self._addresses or copy(error))
        else:
            lookup.set_result(self._addresses)


_name_of = lru_cache(_NAMES_MAX)(_Name)
_ATTEMPTS: Final[ContextVar[Attempts | None]] = ContextVar("attempts", default=None)


async def resolve(*query: Any) -> list[AddressInfo]:
    """Like ``socket.getaddrinfo``, with all six arguments."""
    name, attempts = _name_of(*query), _ATTEMPTS.get()
    return await (name.resolve() if attempts is None else attempts.resolve(name))


class Attempts:
    """Follows the lookups of a ``with`` block that connects through a library.

    asyncio tries a name's addresses in turn, with no timeout for each. So a silent
    address uses up the whole attempt, and the next attempt must begin with another.
    """

    def __init__(self) -> None:
        self._last: tuple[_Name, list[AddressInfo]] | None = None  # Of this attempt.
        self._untried: dict[_Name, list[AddressInfo]] = {}  # Of names with a timeout.
        self._awaited_first_answer = False

    def __enter__(self) -> Attempts:
        self._token = _ATTEMPTS.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        _ATTEMPTS.reset(self._token)

    async def resolve(self, name: _Name) -> list[AddressInfo]:
        self._last, began_s = None, monotonic()
        is_new = not name.is_known and began_s < name.first_asked_s + _FIRST_ANSWER_S
        try:
            addresses = await name.resolve()
        finally:
            if is_new and monotonic() - began_s >= _SLOW_S:
                self._awaited_first_answer = True
        self._last = name, addresses
        return addresses

    def note_timeout(self) -> bool:
        """Put the attempt's first address last. Returns whether another attempt may
        succeed: an address is untried, or a slow lookup has taken this one's time."""
        if self._last is not None:
            name, (first, *others) = self._last
            name.silent = [*(each for each in name.silent if each != first), first]
            untried = self._untried.get(name, others)
            self._untried[name] = [each for each in untried if each != first]
        was_slow = self._awaited_first_answer
        self._last, self._awaited_first_answer = None, False
        return was_slow or any(self._untried.values())

    def restore_order(self) -> None:
        """The address that answered is of no use, so a silent one may be better."""
        if self._last is not None:
            self._last[0].silent = []
