"""Every user of the server, who a connection is, and what was refused.

The default user is who connects without signing in, while it is enabled and has no
password. While it is not, such a connection is the guest: ``default`` by name,
with no rights at all.

The ACL log has the newest refusal first. The same one within a minute is counted, not
listed again; the log never holds more than ``acllog-max-len`` refusals, and of each
word only its beginning.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice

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
_SAME_MS = 60_000
_WORD_BYTES_MAX = 1024


class BadUsersFile(Exception):
    """An ACL file with mistakes; ``text`` names each of them as Redis does, and
    ``log_text`` without quoting any rule."""

    def __init__(self, text: bytes, log_text: bytes = b"") -> None:
        super().__init__(log_text or text)
        self.text = text
        self.log_text = log_text or text


class Users:
    """``refusals`` is the ACL log. ``keep`` is told what users will be, None where they
    will be gone; where it raises an exception nothing changes."""

    def __init__(self, commands: Mapping[bytes, Command], settings: Settings) -> None:
        self.keep: Callable[[Mapping[bytes, User | None]], None] = lambda _: None
        self.catalog = Catalog(commands)
        self.refusals = Refusals(settings)
        self.guest = User(DEFAULT_USER)
        self._settings = settings
        self.default = self._new_default()
        self._users = {DEFAULT_USER: self.default}

    def names(self) -> list[bytes]:
        return sorted(self._users)

    def all(self) -> list[User]:
        return [self._users[name] for name in self.names()]

    def get(self, name: bytes) -> User | None:
        return self._users.get(name)

    def initial_user(self) -> User:
        """Who a connection is before it signs in."""
        return self.default if self.default.open else self.guest

    def effective_user(self, client: Client) -> User | None:
        """Whose rights the connection has; None where it has to sign in first."""
        user = client.user
        if user is not self.guest:
            return user
        return self.default if self.default.open else None

    def sign_in(self, name: bytes, password: bytes) -> User | None:
        user = self._users.get(name)
        return user if user is not None and user.accepts(password) else None

    def require_password(self) -> None:
        """The setting ``requirepass`` is the default user's only password."""
        self.default.take(self.default_with(self._settings.requirepass))

    def default_with(self, password: str) -> User:
        """What the default user is with this as its only password; empty for none."""
        draft = self.default.draft()
        self._change(draft, (b"resetpass", _password_rule(password)))
        return draft

    def change(self, name: bytes, rules: Sequence[bytes]) -> None:
        """ACL SETUSER: all of the rules or none. Raises RuleError."""
        user = self._users.get(name)
        draft = user.draft() if user is not None else self._new(name)
        self._change(draft, rules)
        self.keep({name: draft})
        if user is None:
            user = self._users[name] = User(name)
        user.take(draft)

    def delete(self, names: Iterable[bytes]) -> list[User]:
        """Returns those that there were."""
        there = [name for name in dict.fromkeys(names) if name in self._users]
        self.keep(dict.fromkeys(there))
        return [self._users.pop(name) for name in there]

    def dump(self) -> bytes:
        """The ACL file."""
        return b"".join(bytes(user) + b"\n" for user in self.all())

    def load(self, data: bytes, file: bytes) -> list[User]:
        """Take the users of an ACL file, or none of them: raises BadUsersFile.
        Returns the users that are gone.

        A default user whom the file does not name is the one of the settings.
        """
        found = self.parse(data, file)
        found.setdefault(DEFAULT_USER, self._new_default())
        self.keep({**dict.fromkeys(self._users), **found})
        return self.become(found)

    def become(self, found: Mapping[bytes, User]) -> list[User]:
        """Have these and no others. Returns the users that are gone."""
        gone = [user for name, user in self._users.items() if name not in found]
        kept: dict[bytes, User] = {}
        for name, draft in found.items():
            kept[name] = self._users.get(name) or User(name)
            kept[name].take(draft)
        self._users = kept
        return gone

    def parse(self, data: bytes, file: bytes) -> dict[bytes, User]:
        """The users that an ACL file names. Raises BadUsersFile."""
        found: dict[bytes, User] = {}
        mistakes: list[BadUsersFile] = []
        for number, line in enumerate(data.split(b"\n"), 1):
            words = line.strip(_SPACES).split(b" ")
            if words != [b""] and not words[0].startswith(b"#"):
                try:
                    self._parse_line(words, found, file, number)
                except BadUsersFile as mistake:
                    mistakes.append(mistake)
        if mistakes:
            raise BadUsersFile(
                b"".join(one.text for one in mistakes) + USERS_FILE_UNCHANGED,
                b"".join(one.log_text for one in mistakes) + USERS_FILE_UNCHANGED,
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
        found[name] = self._new(name)
        try:
            rules = [rule for rule in joined(words[2:]) if rule]
        except UnmatchedParenthesis:
            raise BadUsersFile(unmatched_in_line(file, number)) from None
        for at, rule in enumerate(rules):
            try:
                self._change(found[name], [rule])
            except RuleError as error:
                if error.text != RULE_UNKNOWN:
                    raise BadUsersFile(
                        bad_line_rule(file, number, error.text)
                    ) from None
                text = log_text = unknown_rule_at(file, number, at + 1)
                if b">" not in b"".join(rules[max(at - 1, 0) : at + 1]):
                    text = unknown_rule(file, number, rule)
                raise BadUsersFile(text, log_text) from None

    @property
    def _all_channels(self) -> bool:
        return self._settings.acl_pubsub_default == "allchannels"

    def _new(self, name: bytes) -> User:
        return User(name, all_channels=self._all_channels)

    def _new_default(self) -> User:
        user = User(DEFAULT_USER)
        password = _password_rule(self._settings.requirepass)
        self._change(user, (*_DEFAULT_RULES, password))
        user.take(user)
        return user

    def _change(self, user: User, rules: Iterable[bytes]) -> None:
        for rule in rules:
            change_user(user, rule, self.catalog, all_channels=self._all_channels)


def _password_rule(password: str) -> bytes:
    if not password:
        return b"nopass"
    return b">" + password.encode("utf-8", "surrogateescape")


def is_user_name(name: bytes) -> bool:
    return not any(byte == 0 or bytes((byte,)).isspace() for byte in name)


@dataclass(slots=True)
class LoggedRefusal:
    """``reason`` is command, key, group, channel or auth."""

    number: int
    reason: bytes
    context: bytes  # It is toplevel, multi or lua.
    word: bytes  # It is the command, key, group or channel.
    user: bytes
    client: bytes  # This is its line of CLIENT LIST.
    created_ms: int
    updated_ms: int
    count: int = 1


class Refusals:
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._newest_first: list[LoggedRefusal] = []
        self._number = 0
        self.counts: Counter[bytes] = Counter()  # RESETSTAT clears them.

    def newest(self, count: int) -> Iterator[LoggedRefusal]:
        return islice(self._newest_first, max(count, 0))

    def clear(self) -> None:
        self._newest_first.clear()

    def add(
        self,
        reason: bytes,
        context: bytes,
        word: bytes,
        user: bytes,
        client: bytes,
        wall_ms: int,
    ) -> None:
        what = reason, context, word[:_WORD_BYTES_MAX], user[:_WORD_BYTES_MAX]
        log = self._newest_first
        self.counts[reason] += 1
        for place, known in enumerate(log):
            same = (known.reason, known.context, known.word, known.user) == what
            if same and abs(wall_ms - known.updated_ms) <= _SAME_MS:
                known.count += 1
                known.updated_ms, known.client = wall_ms, client
                log.insert(0, log.pop(place))
                break
        else:
            log.insert(0, LoggedRefusal(self._number, *what, client, wall_ms, wall_ms))
            self._number += 1
        del log[self._settings.acllog_max_len :]
