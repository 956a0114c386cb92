"""What a command is, and how a request finds its own."""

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

# So many words follow each option of XREAD and XREADGROUP.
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
    """Named and ordered as COMMAND INFO shows them; the last row is not shown."""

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
    IMMEDIATE = auto()  # It runs at once inside MULTI too.

    NONE = 0


@dataclass(frozen=True, slots=True)
class Keys:
    """Where the keys stand: from word ``first`` to ``last``, or after a keyword.

    A negative ``last`` counts from the end. After a keyword the first half of
    the words are keys (XREAD). Where they are counted, word ``first`` says how many
    follow it (EVAL). ``uses`` are the flags of the key specs: one for each,
    of which the last is that of all that follow.
    """

    first: int
    last: int
    step: int
    uses: tuple[str, ...]
    keyword: bytes = b""
    counted: bool = False

    @property
    def are_channels(self) -> bool:
        """Shard channels only stand where keys would, for a cluster to look at."""
        return self.uses == ("not_key",)

    def find(self, request: Sequence[bytes]) -> list[bytes]:
        """The keys of a request whose arity is right."""
        if not self.keyword:
            return [request[place] for place in self.places(request)]
        for place in range(self.first, len(request)):
            if request[place].upper() == self.keyword:
                words = request[place + 1 :]
                return list(words[: len(words) // 2])
        return []

    def places(self, request: Sequence[bytes]) -> range:
        """Where the keys of a command without keyword stand."""
        if not self.counted:
            last = self.last if self.last >= 0 else len(request) + self.last
            return range(self.first, last + 1, self.step)
        try:
            count = integer(request[self.first])
        except CommandError:  # The handler will refuse it.
            count = 0
        start = self.first + 1
        if (count - 1) * self.step >= len(request) - start:
            count = 0
        return range(start, start + count * self.step, self.step)


def keys(first: int, last: int, step: int, *uses: str) -> Keys:
    return Keys(first, last, step, uses)


def keys_after(keyword: bytes, start: int, use: str) -> Keys:
    """The keyword is looked for from word ``start`` on."""
    return Keys(start, -1, 1, (use,), keyword)


def keys_counted(place: int, use: str, step: int = 1) -> Keys:
    """``place`` is that of their number."""
    return Keys(place, -1, step, (use,), counted=True)


_SCRIPTS = (b"eval", b"evalsha")
_READ_SCRIPTS = (b"eval_ro", b"evalsha_ro")  # The commands in them read.
_NAME_CHANNELS = frozenset(b"publish spublish subscribe psubscribe ssubscribe".split())


@dataclass(frozen=True, slots=True)
class Command:
    """``name`` is in lower case, and ``xgroup|create`` for a subcommand."""

    name: bytes
    arity: int  # It counts the name; a negative one means "at least", as in Redis.
    flags: Flags
    keys: Keys | None
    categories: tuple[str, ...]
    handler: Handler
    subcommands: Mapping[bytes, Command] = field(default_factory=dict)
    # Calls ask for these, so they are worked out once: Flag's & is slow.
    first_arg: int = field(init=False)  # The first argument stands there.
    deny_oom: bool = field(init=False)
    writes: bool = field(init=False)
    reads: bool = field(init=False)  # A client may keep what it answers.
    no_auth: bool = field(init=False)
    no_multi: bool = field(init=False)
    names_group: bool = field(init=False)
    names_channel: bool = field(init=False)  # A user needs a right to it.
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
        """Raises CommandError where the disk has no room for what it writes."""
        if self.writes and space.full:
            if space.exhausted:
                raise CommandError(NO_SPACE_AT_ALL)
            if self.deny_oom:
                raise CommandError(NO_SPACE)

    def accepts(self, argc: int) -> bool:
        return argc == self.arity if self.arity > 0 else argc >= -self.arity

    def run(self, ctx: Context, request: Sequence[bytes]) -> Answer | Unfinished:
        """Raises NotResident, nothing else."""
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
    """Raises CommandError for an unknown name, subcommand or a wrong arity."""
    command = commands.get(request[0].lower())
    if command is None:
        raise unknown_command(request)
    return narrow(command, request)


def narrow(command: Command, request: Sequence[bytes]) -> Command:
    """The subcommand that the request names, where there are any."""
    if command.subcommands and len(request) > 1:
        subcommand = command.subcommands.get(request[1].lower())
        if subcommand is None:
            raise unknown_subcommand(command.name, request[1])
        command = subcommand
    if not command.accepts(len(request)):
        raise wrong_arity(command.name)
    return command
