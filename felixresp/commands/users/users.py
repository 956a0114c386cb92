"""The registry of ACL users, authentication, and the ACL log.

While the default user is enabled and has no password, an unauthenticated connection
acts as that user. Otherwise it is the guest: named ``default``, with no permissions.

The ACL log lists denials, newest first. A repeat within a minute increments the
existing entry. The log holds at most ``acllog-max-len`` entries, and long names are
truncated.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple

from felixresp.commands.channels import Kind
from felixresp.commands.command import Command
from felixresp.commands.context import Client
from felixresp.commands.users.acl_texts import (
    RULE_UNKNOWN,
    USERS_FILE_UNCHANGED,
    bad_line_rule,
    bad_line_start,
    bad_line_user,
    duplicate_user,
    unknown_rule,
    unknown_rule_at,
    unmatched_in_line,
)
from felixresp.commands.users.edits import after_load
from felixresp.commands.users.missing import MISSING_NAMES
from felixresp.commands.users.rules import (
    Catalog,
    RuleError,
    UnmatchedParenthesis,
    change_user,
    joined,
)
from felixresp.commands.users.user import DEFAULT_USER, User
from felixresp.config import Settings

_SPACES = b" \t\r\n"
_DEFAULT_RULES = (b"on", b"nopass", b"~*", b"&*", b"+@all")
_PASSWORD_SIGN = re.compile(rb"[<>]")
# A selector, or a rule for one command or category. A name is all in one case.
_NAMES_COMMANDS = re.compile(rb"\(.*\)|[+-]@?([a-z._|-]{1,40}|[A-Z._|-]{1,40})")
_MERGE_WITHIN_MS = 60_000
_NAME_BYTES_MAX = 1024


class BadUsersFile(Exception):
    """An invalid ACL file. ``text`` lists the errors as Redis does; ``log_text`` quotes
    no rule that may be a password."""

    def __init__(self, text: bytes, log_text: bytes = b"") -> None:
        super().__init__(log_text or text)
        self.text = text
        self.log_text = log_text or text


class Configured(NamedTuple):
    """What a start makes its users from: the ACL file or the ``user`` lines, and the
    ``requirepass`` of the flags or the settings file."""

    lines: bytes
    password: str


class Users:
    """All users. ``refusals`` is the ACL log.

    ``keep`` is called before each change with the new users (None for a deleted one),
    so that it can persist them. If it raises, nothing changes. ``on_configured`` is
    called when ``configured_users`` has changed.
    """

    def __init__(self, commands: Mapping[bytes, Command], settings: Settings) -> None:
        self.keep: Callable[[Mapping[bytes, User | None]], None] = lambda _: None
        # The version of the last change of users that was meant for all shards. Shard 0
        # assigns it, in sharding/user_changes.py.
        self.version = 0
        self.catalog = Catalog(commands)
        self.refusals = Refusals(settings)
        self.guest = User(DEFAULT_USER)
        self._settings = settings

        self.on_configured: Callable[[], None] = lambda: None
        self.set_configured(Configured(b"", settings.requirepass))
        self.default = User(DEFAULT_USER)
        self.default.take(self.configured_users[DEFAULT_USER].draft())
        self._users = {DEFAULT_USER: self.default}

    def names(self) -> list[bytes]:
        return sorted(self._users)

    def all(self) -> list[User]:
        return [self._users[name] for name in self.names()]

    def get(self, name: bytes) -> User | None:
        return self._users.get(name)

    def initial_user(self) -> User:
        """Return the user of a connection that has not authenticated."""
        return self.default if self.default.open else self.guest

    def effective_user(self, client: Client) -> User | None:
        """Return the user whose permissions apply; None if the client must
        authenticate."""
        user = client.user
        if user is not self.guest:
            return user
        return self.default if self.default.open else None

    def is_revoked(self, client: Client, removed: Sequence[User]) -> bool:
        """Whether the client must be disconnected, now that these users are removed."""
        return client.user in removed or self.has_forbidden_subscription(client)

    def has_forbidden_subscription(self, client: Client) -> bool:
        """Whether the client has a subscription whose user is gone, or may no longer
        use its channel."""
        subscriptions = client.subscriptions
        return subscriptions is not None and not all(
            self._may_subscribe(user, kind, name)
            for kind, names in subscriptions.names.items()
            for name, user in names.items()
        )

    def _may_subscribe(self, user: User, kind: Kind, name: bytes) -> bool:
        if user is self.guest:
            user = self.initial_user()
        return self._users.get(user.name) is user and user.may_subscribe(kind, name)

    def authenticate(self, name: bytes, password: bytes) -> User | None:
        user = self._users.get(name)
        return user if user is not None and user.accepts(password) else None

    def require_password(self) -> None:
        """Make ``requirepass`` the default user's only password."""
        self.default.take(self.default_with(self._settings.requirepass))

    def default_with(self, password: str) -> User:
        """Return a copy of the default user whose only password is this one. An empty
        password means that none is needed."""
        return self._with_password(self.default, password)

    def change(self, name: bytes, rules: Sequence[bytes]) -> None:
        """Apply all of the rules of an ACL SETUSER, or none. Raises RuleError."""
        user = self._users.get(name)
        draft = user.draft() if user is not None else self._new_user(name)
        self._apply_rules(draft, rules)
        self.keep({name: draft})
        if user is None:
            user = self._users[name] = User(name)
        user.take(draft)

    def delete(self, names: Iterable[bytes]) -> list[User]:
        """Delete users, and return those that existed."""
        existing = [name for name in dict.fromkeys(names) if name in self._users]
        self.keep(dict.fromkeys(existing))
        return [self._users.pop(name) for name in existing]

    def dump(self) -> bytes:
        """Serialise all users in the format of the ACL file."""
        return b"".join(bytes(user) + b"\n" for user in self.all())

    def set_configured(
        self, configured: Configured, users: Mapping[bytes, User] | None = None
    ) -> None:
        """Remember what the flags and files now define. No user changes.

        A caller that has the ``users`` of these lines passes them, as parsing thousands
        takes seconds.
        """
        if users is None:
            users = self.parse(configured.lines, b"")
        self.configured = configured
        self.has_password_line = _has_password_line(users)
        self.configured_users = self._with_default(users, configured.password)
        self.on_configured()

    def note_saved(self, lines: bytes) -> None:
        """Remember that the ACL file now has these lines from ``dump``."""
        users = {name: user.draft() for name, user in self._users.items()}
        self.set_configured(self.configured._replace(lines=lines), users)

    def load(self, data: bytes, file: bytes) -> list[User]:
        """Replace all users with those of an ACL file; return the removed users.

        Raises BadUsersFile, and then changes nothing.
        """
        configured = self.configured._replace(lines=data)
        parsed = self.parse(data, file)
        in_file = self._with_default(parsed, configured.password)

        # An unchanged file undoes the changes of run time, as in Redis. But whoever
        # loads an edited one does not ask for old passwords and deleted users.
        found, passwords = dict(in_file), self.default.passwords
        if _lines_of(in_file) != _lines_of(self.configured_users):
            found = self._with_revocations(in_file)
            passwords = found[DEFAULT_USER].passwords

        # A file that leaves the password to requirepass does not change it.
        if not _has_password_line(parsed):
            default = self._with_password(
                found[DEFAULT_USER], self._settings.requirepass
            )
            if passwords:
                default.no_password, default.passwords = False, passwords
            found[DEFAULT_USER] = default

        removed = self.change_all(found)
        self.set_configured(configured, parsed)
        return removed

    def _with_default(
        self, found: Mapping[bytes, User], password: str
    ) -> dict[bytes, User]:
        """Complete a file's users with the default user and ``requirepass``."""
        default = found.get(DEFAULT_USER) or self._new_default()
        # ACL SAVE may have written ``nopass`` before there was a password.
        if default.no_password:
            default = self._with_password(default, password)
        return {**found, DEFAULT_USER: default}

    def _with_revocations(self, found: dict[bytes, User]) -> dict[bytes, User]:
        before = self.configured_users
        users = {
            name: after_load(before.get(name), user, self._users.get(name))
            for name, user in found.items()
        }
        return {name: user for name, user in users.items() if user is not None}

    def change_all(self, found: Mapping[bytes, User]) -> list[User]:
        """As ``replace_all``, but persist the users first."""
        self.keep({**dict.fromkeys(self._users), **found})
        return self.replace_all(found)

    def replace_all(self, found: Mapping[bytes, User]) -> list[User]:
        """Replace all users with these; return the removed users."""
        removed = [user for name, user in self._users.items() if name not in found]
        users: dict[bytes, User] = {}
        for name, draft in found.items():
            users[name] = self._users.get(name) or User(name)
            users[name].take(draft)
        self._users = users
        return removed

    def parse(self, data: bytes, file: bytes) -> dict[bytes, User]:
        """Parse an ACL file into users. Raises BadUsersFile."""
        found: dict[bytes, User] = {}
        errors: list[BadUsersFile] = []
        for number, line in enumerate(data.split(b"\n"), 1):
            words = line.strip(_SPACES).split(b" ")
            if words != [b""] and not words[0].startswith(b"#"):
                try:
                    self._parse_line(words, found, file, number)
                except BadUsersFile as error:
                    errors.append(error)

        if errors:
            raise BadUsersFile(
                b"".join(one.text for one in errors) + USERS_FILE_UNCHANGED,
                b"".join(one.log_text for one in errors) + USERS_FILE_UNCHANGED,
            )
        return found

    def _parse_line(
        self, words: Sequence[bytes], found: dict[bytes, User], file: bytes, number: int
    ) -> None:
        if words[0] != b"user" or len(words) < 2:
            raise BadUsersFile(bad_line_start(file, number))
        name = words[1]
        if not is_user_name(name):
            raise BadUsersFile(bad_line_user(file, number, name))
        if name in found:
            raise BadUsersFile(duplicate_user(name, number))

        found[name] = self._new_user(name)
        try:
            rules = [rule for rule in joined(words[2:]) if rule]
        except UnmatchedParenthesis:
            raise BadUsersFile(unmatched_in_line(file, number)) from None

        for at, rule in enumerate(rules):
            try:
                self._apply_rules(found[name], [rule])
            except RuleError as error:
                if error.text != RULE_UNKNOWN:
                    raise BadUsersFile(
                        bad_line_rule(file, number, error.text)
                    ) from None

                raise _unknown_rule(file, number, rules, at) from None

    @property
    def _all_channels(self) -> bool:
        return self._settings.acl_pubsub_default == "allchannels"

    def _new_user(self, name: bytes) -> User:
        return User(name, all_channels=self._all_channels)

    def _new_default(self) -> User:
        user = User(DEFAULT_USER)
        self._apply_rules(user, _DEFAULT_RULES)
        return user

    def _with_password(self, user: User, password: str) -> User:
        draft = user.draft()
        self._apply_rules(draft, (b"resetpass", _password_rule(password)))
        return draft

    def _apply_rules(self, user: User, rules: Iterable[bytes]) -> None:
        for rule in rules:
            change_user(user, rule, self.catalog, all_channels=self._all_channels)


def _unknown_rule(
    file: bytes, number: int, rules: Sequence[bytes], at: int
) -> BadUsersFile:
    """Name the rule, unless it may be a password.

    The rule may be the second word of a password with a space. It may also be a
    password without its ">", so the log quotes only what looks like a name.
    """
    rule = rules[at]
    quoted = unknown_rule(file, number, rule)
    unquoted = unknown_rule_at(file, number, at + 1)
    if rule[1:].lower() in MISSING_NAMES:
        return BadUsersFile(quoted)
    if _PASSWORD_SIGN.search(b"".join(rules[max(at - 1, 0) : at + 1])):
        return BadUsersFile(unquoted)
    return BadUsersFile(quoted, quoted if _NAMES_COMMANDS.fullmatch(rule) else unquoted)


def _has_password_line(users: Mapping[bytes, User]) -> bool:
    """Whether a file's users set the default user's password, in place of
    ``requirepass``."""
    return DEFAULT_USER in users and not users[DEFAULT_USER].no_password


def _lines_of(users: Mapping[bytes, User]) -> set[bytes]:
    return set(map(bytes, users.values()))


def _password_rule(password: str) -> bytes:
    if not password:
        return b"nopass"
    return b">" + password.encode("utf-8", "surrogateescape")


def is_user_name(name: bytes) -> bool:
    return not any(byte == 0 or bytes((byte,)).isspace() for byte in name)


@dataclass(slots=True)
class LoggedRefusal:
    """An ACL log entry. ``reason`` is command, key, group, channel or auth."""

    number: int
    reason: bytes
    context: bytes  # toplevel, multi or lua.
    subject: bytes  # The command, key, group or channel.
    user: bytes
    client: bytes  # The client's CLIENT LIST line.
    created_ms: int
    updated_ms: int
    count: int = 1


class Refusals:
    """The ACL log."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._newest_first: list[LoggedRefusal] = []
        self._number = 0
        # The number of denials for each reason. CONFIG RESETSTAT clears it.
        self.counts: Counter[bytes] = Counter()

    def newest(self, count: int) -> Iterator[LoggedRefusal]:
        return islice(self._newest_first, max(count, 0))

    def clear(self) -> None:
        self._newest_first.clear()

    def add(
        self,
        reason: bytes,
        context: bytes,
        subject: bytes,
        user: bytes,
        client: bytes,
        wall_ms: int,
    ) -> None:
        key = reason, context, subject[:_NAME_BYTES_MAX], user[:_NAME_BYTES_MAX]
        log = self._newest_first
        self.counts[reason] += 1

        for index, known in enumerate(log):
            same = (known.reason, known.context, known.subject, known.user) == key
            if same and abs(wall_ms - known.updated_ms) <= _MERGE_WITHIN_MS:
                known.count += 1
                known.updated_ms, known.client = wall_ms, client
                log.insert(0, log.pop(index))
                break
        else:
            log.insert(0, LoggedRefusal(self._number, *key, client, wall_ms, wall_ms))
            self._number += 1

        del log[self._settings.acllog_max_len :]
