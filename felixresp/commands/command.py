"""The definition of a command, and the lookup of a request's command."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Flag, auto

from felixresp.commands.args import Args, integer
from felixresp.commands.context import Answer, Context, Handler, StoreSpace, Unfinished
from felixresp.commands.error_texts import (
    NO_SPACE,
    NO_SPACE_AT_ALL,
    WRONG_TYPE,
    CommandError,
    unknown_command,
    unknown_subcommand,
    wrong_arity,
)
from felixresp.engine.errors import WrongType
from felixresp.protocol.reply import Error

# The number of arguments that each option of XREAD and XREADGROUP takes.
READ_OPTIONS: Mapping[bytes, int] = {
    b"COUNT": 1,
    b"MAXCOUNT": 1,
    b"MAXSIZE": 1,
    b"BLOCK": 1,
    b"GROUP": 2,
    b"CLAIM": 1,
    b"NOACK": 0,
}


class Flags(Flag):
    """Command flags, named and ordered as in COMMAND INFO, which omits IMMEDIATE."""

    WRITE = auto()
    READONLY = auto()
    DENYOOM = auto()
    ADMIN = auto()
    PUBSUB = auto()
    NOSCRIPT = auto()
    BLOCKING = auto()
    LOADING = auto()
    STALE = auto()
    SKIP_MONITOR = auto()
    SKIP_SLOWLOG = auto()
    FAST = auto()
    NO_AUTH = auto()
    NO_MANDATORY_KEYS = auto()
    MOVABLEKEYS = auto()
    NO_ASYNC_LOADING = auto()
    NO_MULTI = auto()
    ALLOW_BUSY = auto()
    IMMEDIATE = auto()  # Runs at once even inside MULTI.

    NONE = 0


@dataclass(frozen=True, slots=True)
class Keys:
    """The positions of a command's keys: ``first`` to ``last``, or after a keyword.

    A negative ``last`` counts from the end. After a keyword, the first half of the
    remaining arguments are keys (XREAD). With ``counted``, argument ``first`` is the
    number of keys that follow it (EVAL). ``uses`` has the key spec flags of each key;
    its last item applies to all further keys.
    """

    first: int
    last: int
    step: int
    uses: tuple[str, ...]
    keyword: bytes = b""
    counted: bool = False

    @property
    def are_channels(self) -> bool:
        """Whether the keys are really shard channels, listed for cluster routing."""
        return self.uses == ("not_key",)

    def find(self, request: Sequence[bytes]) -> list[bytes]:
        """Return the keys of a request whose arity has been checked."""
        if not self.keyword:
            return [request[index] for index in self.indexes(request)]
        for index in range(self.first, len(request)):
            if request[index].upper() == self.keyword:
                tail = request[index + 1 :]
                return list(tail[: len(tail) // 2])
        return []

    def indexes(self, request: Sequence[bytes]) -> range:
        """Return the indexes of the keys, for a command without a keyword."""
        if not self.counted:
            last = self.last if self.last >= 0 else len(request) + self.last
            return range(self.first, last + 1, self.step)
        try:
            count = integer(request[self.first])
        except CommandError:  # The handler will reject the request.
            count = 0
        start = self.first + 1
        if (count - 1) * self.step >= len(request) - start:
            count = 0
        return range(start, start + count * self.step, self.step)


def keys(first: int, last: int, step: int, *uses: str) -> Keys:
    return Keys(first, last, step, uses)


def keys_after(keyword: bytes, start: int, use: str) -> Keys:
    """Keys that follow a keyword, which is searched for from index ``start``."""
    return Keys(start, -1, 1, (use,), keyword)


def keys_counted(index: int, use: str, step: int = 1) -> Keys:
    """Keys that follow their count (numkeys), which is at ``index``."""
    return Keys(index, -1, step, (use,), counted=True)


_SCRIPTS = (b"eval", b"evalsha")
_READ_SCRIPTS = (b"eval_ro", b"evalsha_ro")  # Their nested commands do the reads.
_NAME_CHANNELS = frozenset(b"publish spublish subscribe psubscribe ssubscribe".split())


@dataclass(frozen=True, slots=True)
class Command:
    """A row of the command table. ``name`` is lower case; a subcommand's has the form
    ``xgroup|create``."""

    name: bytes
    arity: int  # Includes the name; negative means "at least", as in Redis.
    flags: Flags
    keys: Keys | None
    categories: tuple[str, ...]
    handler: Handler
    subcommands: Mapping[bytes, Command] = field(default_factory=dict)
    # Precomputed for the hot path, because Flag's & is slow.
    first_arg: int = field(init=False)  # Index of the first argument.
    deny_oom: bool = field(init=False)
    writes: bool = field(init=False)
    reads: bool = field(init=False)  # A client may cache the reply.
    no_auth: bool = field(init=False)
    no_multi: bool = field(init=False)
    names_group: bool = field(init=False)
    names_channel: bool = field(init=False)  # Needs a channel permission.
    immediate: bool = field(init=False)

    def __post_init__(self) -> None:
        for name, value in (
            ("first_arg", 2 if b"|" in self.name else 1),
            ("deny_oom", Flags.DENYOOM in self.flags),
            ("writes", Flags.WRITE in self.flags or self.name in _SCRIPTS),
            ("reads", Flags.READONLY in self.flags and self.name not in _READ_SCRIPTS),
            ("no_auth", Flags.NO_AUTH in self.flags),
            ("no_multi", Flags.NO_MULTI in self.flags),
            (
                "names_group",
                self.keys is not None
                and not {"consume", "manage"}.isdisjoint(self.categories),
            ),
            ("names_channel", self.name in _NAME_CHANNELS),
            ("immediate", Flags.IMMEDIATE in self.flags),
        ):
            object.__setattr__(self, name, value)

    def check_space(self, space: StoreSpace) -> None:
        """Raise CommandError if the command is refused for lack of disk space."""
        if self.writes and space.full:
            if space.exhausted:
                raise CommandError(NO_SPACE_AT_ALL)
            if self.deny_oom:
                raise CommandError(NO_SPACE)

    def accepts(self, argc: int) -> bool:
        return argc == self.arity if self.arity > 0 else argc >= -self.arity

    def run(self, ctx: Context, request: Sequence[bytes]) -> Answer | Unfinished:
        """Run the handler; errors become replies. Raises only NotResident."""
        try:
            return self.handler(ctx, Args(request, self.first_arg))
        except CommandError as exc:
            return Error(exc.text)
        except WrongType:
            return Error(WRONG_TYPE)
        finally:
            if ctx.client.tracking is not None:
                ctx.server.tracker.note(ctx, self, request)


def find(commands: Mapping[bytes, Command], request: Sequence[bytes]) -> Command:
    """Look up a request's command. Raises CommandError for an unknown command or
    subcommand, or a wrong arity."""
    command = commands.get(request[0].lower())
    if command is None:
        raise unknown_command(request)
    return narrow(command, request)


def narrow(command: Command, request: Sequence[bytes]) -> Command:
    """Resolve the request's subcommand, if there is one, and check the arity."""
    if command.subcommands and len(request) > 1:
        subcommand = command.subcommands.get(request[1].lower())
        if subcommand is None:
            raise unknown_subcommand(command.name, request[1])
        command = subcommand
    if not command.accepts(len(request)):
        raise wrong_arity(command.name)
    return command
