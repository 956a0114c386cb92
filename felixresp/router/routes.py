"""The routing table: how each command is routed, and the slot of a request's keys."""

from __future__ import annotations

from typing import Final

from felixresp.commands.command import Command
from felixresp.commands.row import Flags
from felixresp.commands.sharding.spread import FOR_ALL_SHARDS
from felixresp.commands.table import COMMANDS
from felixresp.server.net.held_pops import POPS
from felixresp.slots import hash_slot

NO_SLOT: Final = -1
SEVERAL_SLOTS: Final = -2

_SPELLINGS_MAX: Final = 4096
# Commands that change the session. Any of the client's shards can answer them.
_ANYWHERE: Final = frozenset(
    b"auth hello reset quit client|setname client|setinfo client|no-evict"
    b" client|no-touch client|reply".split()
)
# Commands that all shards answer alike, and that are safe to run twice.
_REPEATABLE: Final = (_ANYWHERE - {b"reset", b"quit", b"client|reply"}) | frozenset(
    b"ping echo select multi time role lolwut command client|id client|getname"
    b" client|info config|get acl|whoami acl|cat acl|genpass module|list".split()
)
SUBSCRIPTIONS: Final = frozenset(
    b"subscribe psubscribe unsubscribe punsubscribe".split()
)
# Commands after which the router asks for a report, because they change the state of
# the connection, or have several replies.
_REPORTED: Final = (
    _ANYWHERE
    | SUBSCRIPTIONS
    | frozenset(
        b"select watch unwatch discard ssubscribe sunsubscribe monitor"
        b" client|tracking".split()
    )
)
_WAIT_WITH_BLOCK: Final[tuple[bytes, ...]] = (b"xread", b"xreadgroup", b"xpoll")
_NO_POPS: Final[tuple[bytes, ...]] = (*_WAIT_WITH_BLOCK, b"wait", b"waitaof")


class Route:
    """A command in the form that the router reads."""

    def __init__(self, command: Command) -> None:
        name, keys = command.name, command.keys
        self.command = command
        self.name = name
        self.arity = command.arity
        self.subroutes: dict[bytes, Route] = {
            word: Route(each) for word, each in command.subcommands.items()
        }
        self.has_subroutes = bool(command.subcommands)

        self.anywhere = name in _ANYWHERE or name in (b"ping", b"echo")
        self.repeatable = name in _REPEATABLE or name.startswith(b"command|")
        # The command needs no particular shard, though the database's is tried first.
        self.movable = self.repeatable or name in SUBSCRIPTIONS or name == b"publish"
        self.by_channel = keys is not None and keys.are_channels
        self.reported = name in _REPORTED
        self.planned = name in FOR_ALL_SHARDS  # The command may involve all shards.
        self.pops = Flags.BLOCKING in command.flags and name not in _NO_POPS
        self.is_held_at_stop = name in POPS
        self.has_block = name in _WAIT_WITH_BLOCK
        self.evaluates = name.startswith(b"eval")
        # An ordinary command has one reply, and no effect on later routing.
        self.ordinary = not (
            self.reported or self.planned or self.pops or command.immediate
        )

        # The index of the only key; 0 unless there is just one, at a fixed place.
        self.key_at = 0
        self.keyword = b""
        if keys is not None:
            self.keyword = keys.keyword
            if keys.first == keys.last and Flags.MOVABLEKEYS not in command.flags:
                self.key_at = keys.first
        self._last_key, self._last_slot = b"", 0

    def slot(self, request: list[bytes]) -> int:
        """The slot of the request's keys, NO_SLOT or SEVERAL_SLOTS."""
        if self.key_at:
            return self._slot_of(request[self.key_at])
        slot = NO_SLOT
        for key in self._keys(request):
            other = self._slot_of(key)
            if slot not in (NO_SLOT, other):
                return SEVERAL_SLOTS
            slot = other
        return slot

    def _keys(self, request: list[bytes]) -> list[bytes]:
        keys = self.command.keys
        if keys is None:
            return []
        if self.keyword:  # Fast path for a read of one stream: STREAMS key id.
            at = len(request) - 3
            if at >= keys.first and _first_at(request, self.keyword, keys.first) == at:
                return [request[at + 1]]
        return keys.find(request)

    def _slot_of(self, key: bytes) -> int:
        """The key's slot. The last key is cached by identity, since the compiled parser
        returns the same object for a stream that is named again."""
        if key is self._last_key:
            return self._last_slot
        slot = hash_slot(key)
        if len(key) < _SPELLINGS_MAX:
            self._last_key, self._last_slot = key, slot
        return slot

    def may_block(self, request: list[bytes]) -> bool:
        return self.pops or (self.has_block and _first_at(request, b"BLOCK", 1) > 0)


def _first_at(request: list[bytes], word: bytes, start: int) -> int:
    size = len(word)
    for at in range(start, len(request)):
        argument = request[at]
        if len(argument) == size and (argument == word or argument.upper() == word):
            return at
    return -1


_ROUTES: Final[dict[bytes, Route]] = {
    name: Route(command) for name, command in COMMANDS.items()
}


def find_route(request: list[bytes]) -> Route | None:
    """The request's route; None for an unknown command or a wrong arity, which any
    shard can refuse."""
    route = _ROUTES.get(request[0])
    if route is None:
        route = _ROUTES.get(request[0].lower())
        if route is None:
            return None
        if len(_ROUTES) < _SPELLINGS_MAX:
            _ROUTES[request[0]] = route

    count = len(request)
    if route.has_subroutes and count > 1:
        route = route.subroutes.get(request[1].lower())
        if route is None:
            return None

    arity = route.arity
    return route if (count == arity if arity > 0 else count >= -arity) else None
