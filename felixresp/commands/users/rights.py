"""ACL selectors: permissions for commands, keys, channels and groups.

A user has one or more selectors, and a request is allowed if one of them allows all of
it. A selector without group rules allows its commands on every group, as in Redis. With
``group:<key pattern>/<group pattern>`` rules, commands that name a group (those in
@consume and @manage) work only on matching groups.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from copy import copy
from dataclasses import dataclass
from enum import IntEnum
from functools import lru_cache

from felixresp.commands.command import READ_OPTIONS, Command
from felixresp.commands.glob import Match


class Reason(IntEnum):
    """Why a request is denied. Of several denials, the highest is reported."""

    COMMAND = 1
    KEY = 2
    GROUP = 3
    CHANNEL = 4


@dataclass(frozen=True, slots=True)
class Refusal:
    """A denial. ``subject`` is the command name, key, channel or ``key/group``."""

    reason: Reason
    subject: bytes
    index: int = 0  # Index of the key or channel in the request.


@dataclass(frozen=True, slots=True)
class KeyPattern:
    pattern: bytes
    read: bool
    write: bool
    matches: Match

    def covers(self, key: bytes, *, read: bool, write: bool) -> bool:
        return (
            (self.read or not read)
            and (self.write or not write)
            and bool(self.matches(key))
        )

    def __bytes__(self) -> bytes:
        if self.read and self.write:
            return b"~" + self.pattern
        return (b"%R~" if self.read else b"%W~") + self.pattern


@dataclass(frozen=True, slots=True)
class GroupPattern:
    matches_key: Match
    matches_group: Match

    def covers(self, key: bytes, group: bytes) -> bool:
        return bool(self.matches_key(key) and self.matches_group(group))


class Selector:
    """A set of ACL rules, every part of which must allow a request.

    There may be thousands of rules of one kind, so they are kept in ordered dicts,
    keyed by their text.
    """

    __slots__ = (
        "all_channels",
        "all_commands",
        "all_groups",
        "all_keys",
        "allowed",
        "channels",
        "first_args",
        "groups",
        "keys",
        "manages",
        "narrow_rules",
        "rules",
    )

    def __init__(self, *, all_channels: bool = False) -> None:
        self.all_commands = False  # The base of the rules: +@all or -@all.
        # The rules as displayed (+get, -@dangerous), keyed without the sign.
        self.rules: dict[bytes, bytes] = {}
        self.allowed: set[bytes] = set()  # The command names that the rules allow.
        # First-argument rules by command, such as select|0 for SELECT.
        self.narrow_rules: dict[bytes, list[bytes]] = {}
        # Allowed first arguments by command, from rules such as +select|0.
        self.first_args: dict[bytes, dict[bytes, None]] = {}
        self.manages = False  # True if every command in @manage is allowed.
        self.all_keys = False
        self.keys: dict[bytes, KeyPattern] = {}
        self.all_channels = all_channels
        self.channels: dict[bytes, Match] = {}
        self.all_groups = True
        self.groups: dict[bytes, GroupPattern] = {}  # Keyed by key/group.

    def copy(self) -> Selector:
        other = copy(self)
        other.rules, other.allowed = self.rules.copy(), self.allowed.copy()
        other.first_args = {name: {**args} for name, args in self.first_args.items()}
        other.narrow_rules = {name: [*all_] for name, all_ in self.narrow_rules.items()}
        other.keys, other.channels = self.keys.copy(), self.channels.copy()
        other.groups = self.groups.copy()
        return other

    @property
    def unlimited(self) -> bool:
        """Whether everything is allowed, channels aside."""
        everything = self.all_commands and all(
            rule[:1] == b"+" for rule in self.rules.values()
        )
        return everything and self.all_keys and self.all_groups

    def check(self, command: Command, request: Sequence[bytes]) -> Refusal | None:
        name = command.name
        if name not in self.allowed and not self._allows_first_arg(name, request):
            return Refusal(Reason.COMMAND, name)
        if command.keys is not None and not self.all_keys:
            for index, key, read, write in _keys(command, request):
                if not self._covers_key(key, read=read, write=write):
                    return Refusal(Reason.KEY, key, index)
        if command.names_group and not self.all_groups:
            for index, key, group in _groups(command, request):
                if not self.covers_group(key, group):
                    return Refusal(Reason.GROUP, b"%b/%b" % (key, group), index)
        if command.names_channel and not self.all_channels:
            is_pattern = name == b"psubscribe"
            for index, channel in _channels(command, request):
                if not self.covers_channel(channel, is_pattern=is_pattern):
                    return Refusal(Reason.CHANNEL, channel, index)
        return None

    def check_xadd(self, request: Sequence[bytes], index: int) -> Refusal | None:
        """Check an XADD to the key at ``index`` of another command's request."""
        key = request[index]
        if b"xadd" not in self.allowed and not self._allows_first_arg(
            b"xadd", [b"", key]
        ):
            return Refusal(Reason.COMMAND, b"xadd")
        if not self._covers_key(key, read=False, write=True):
            return Refusal(Reason.KEY, key, index)
        return None

    def covers_group(self, key: bytes, group: bytes) -> bool:
        return self.all_groups or any(
            pattern.covers(key, group) for pattern in self.groups.values()
        )

    def covers_channel(self, name: bytes, *, is_pattern: bool) -> bool:
        """Whether a channel is allowed. A pattern must equal a rule's pattern
        exactly."""
        if self.all_channels or (is_pattern and name in self.channels):
            return True
        return not is_pattern and any(
            matches(name) for matches in self.channels.values()
        )

    def may_manage(self, key: bytes, group: bytes) -> bool:
        return (
            self.manages
            and self._covers_key(key, read=False, write=True)
            and self.covers_group(key, group)
        )

    def may_see(self, command: bytes, key: bytes, group: bytes | None) -> bool:
        return (
            command in self.allowed
            and self._covers_key(key, read=True, write=False)
            and (group is None or self.covers_group(key, group))
        )

    def may_read_any_key(self, command: bytes) -> bool:
        every = self.keys.get(b"*")
        readable = self.all_keys or (every is not None and every.read)
        return readable and command in self.allowed

    def _allows_first_arg(self, name: bytes, request: Sequence[bytes]) -> bool:
        first_args = self.first_args.get(name)
        return (
            first_args is not None
            and len(request) > 1
            and request[1].lower() in first_args
        )

    def _covers_key(self, key: bytes, *, read: bool, write: bool) -> bool:
        return self.all_keys or any(
            pattern.covers(key, read=read, write=write)
            for pattern in self.keys.values()
        )

    def show_commands(self) -> bytes:
        base = b"+@all" if self.all_commands else b"-@all"
        return b" ".join((base, *self.rules.values()))

    def show_keys(self) -> bytes:
        return b"~*" if self.all_keys else b" ".join(map(bytes, self.keys.values()))

    def show_channels(self) -> bytes:
        if self.all_channels:
            return b"&*"
        return b" ".join(b"&" + channel for channel in self.channels)

    def show_groups(self) -> bytes:
        """Format the group rules; empty if every group is allowed, as in Redis."""
        if self.all_groups:
            return b""
        return b" ".join(b"group:" + name for name in self.groups) or b"resetgroups"

    def __bytes__(self) -> bytes:
        channels = self.show_channels()
        if not self.all_channels:
            channels = b"resetchannels %b" % channels
        parts = (self.show_keys(), channels.rstrip(b" "), self.show_groups())
        return b" ".join((*filter(None, parts), self.show_commands()))


def _keys(
    command: Command, request: Sequence[bytes]
) -> Iterator[tuple[int, bytes, bool, bool]]:
    """Yield each key's index, the key, and whether it is read and written."""
    keys = command.keys
    assert keys is not None
    if keys.are_channels:
        return
    if keys.keyword:
        read, write = _needs(keys.uses[0])
        for index, key in _stream_keys(request):
            yield index, key, read, write
        return
    uses = keys.uses_in(request)
    for at, index in enumerate(keys.indexes(request)):
        if index != command.xadd_at:  # Checked apart: see User.check().
            read, write = _needs(uses[min(at, len(uses) - 1)])
            yield index, request[index], read, write


@lru_cache
def _needs(use: str) -> tuple[bool, bool]:
    """Return whether key flags need read and write permission. If they need neither,
    any matching pattern suffices."""
    flags = set(use.split())
    return "access" in flags, bool(flags & {"insert", "delete", "update"})


def _groups(
    command: Command, request: Sequence[bytes]
) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield the key's index, the key and the name of each group in the request.

    The group name follows the key. In XREADGROUP it follows GROUP; if that is repeated
    the last one counts, but all are checked.
    """
    keys = command.keys
    assert keys is not None
    if not keys.keyword:
        yield keys.first, request[keys.first], request[keys.first + 1]
        return
    names = [
        request[index + 1]
        for index in _options(request)
        if request[index].upper() == b"GROUP"
    ]
    for index, key in _stream_keys(request):
        for name in names:
            yield index, key, name


def _channels(
    command: Command, request: Sequence[bytes]
) -> Iterator[tuple[int, bytes]]:
    """Yield the channels with their indexes: one for PUBLISH, all for SUBSCRIBE."""
    end = 2 if command.name.endswith(b"publish") else len(request)
    return enumerate(request[1:end], 1)


def _stream_keys(request: Sequence[bytes]) -> Iterator[tuple[int, bytes]]:
    """Yield the keys of XREAD or XREADGROUP as their handlers parse them: a group or
    consumer named STREAMS does not start the key list."""
    for index in _options(request):
        if request[index].upper() == b"STREAMS":
            half = (len(request) - index - 1) // 2
            yield from enumerate(request[index + 1 : index + 1 + half], index + 1)


def _options(request: Sequence[bytes]) -> Iterator[int]:
    """Yield the indexes of the options up to STREAMS, skipping their values."""
    index = 1
    while index < len(request) - 1:
        yield index
        option = request[index].upper()
        if option == b"STREAMS":
            return
        index += 1 + READ_OPTIONS.get(option, 0)
