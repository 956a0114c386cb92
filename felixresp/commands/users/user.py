"""An ACL user: passwords, flags and selectors."""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Sequence

from felixresp.commands.channels import Kind
from felixresp.commands.command import Command
from felixresp.commands.users.rights import Refusal, Selector

DEFAULT_USER = b"default"
_NOT_SANITIZED = b"skip-sanitize-payload"


class User:
    """An ACL user. Connections hold the object, so changes take effect at once."""

    __slots__ = (
        "enabled",
        "name",
        "no_password",
        "passwords",
        "sanitized",
        "selectors",
        "unrestricted",
    )

    def __init__(self, name: bytes, *, all_channels: bool = False) -> None:
        self.name = name
        self.enabled = False
        self.no_password = False
        self.sanitized = True  # Display only: RESTORE always validates its payload.
        # The SHA-256 hashes of the passwords, in hexadecimal. The dict is an ordered
        # set.
        self.passwords: dict[bytes, None] = {}
        # The first selector is the root: it has the rules outside any parentheses.
        self.selectors = [Selector(all_channels=all_channels)]
        # Whether a selector allows all commands, keys and groups. Then only channels
        # need to be checked.
        self.unrestricted = False

    @property
    def root(self) -> Selector:
        return self.selectors[0]

    @property
    def open(self) -> bool:
        """For the default user: whether new connections need no authentication."""
        return self.no_password and self.enabled

    def check(self, command: Command, words: Sequence[bytes]) -> Refusal | None:
        """Return why the request is denied, or None if it is allowed."""
        if command.no_auth or (self.unrestricted and not command.names_channel):
            return None

        request = words if isinstance(words, list) else list(words)
        worst = None
        for selector in self.selectors:
            refusal = selector.check(command, request)
            if refusal is None:
                return self._check_xadd(request, command.xadd_at)
            if worst is None or _priority(refusal) > _priority(worst):
                worst = refusal
        return worst

    def _check_xadd(self, request: list[bytes], index: int) -> Refusal | None:
        """Check a command that also adds an entry to the key at ``index``, as XACKADD
        does. As for a separate XADD, any of the selectors may allow that part."""
        if not index:
            return None
        results = [selector.check_xadd(request, index) for selector in self.selectors]
        refusals = [refusal for refusal in results if refusal is not None]
        return max(refusals, key=_priority) if len(refusals) == len(results) else None

    def may_manage(self, key: bytes, group: bytes) -> bool:
        """Whether the user has all of @manage on this group. Such a user may also act
        on other users' claims."""
        return self.unrestricted or any(
            selector.may_manage(key, group) for selector in self.selectors
        )

    def may_see(self, command: bytes, key: bytes, group: bytes | None = None) -> bool:
        """Whether a command that reports on all keys may include this key, and this
        group of it."""
        return self.unrestricted or any(
            selector.may_see(command, key, group) for selector in self.selectors
        )

    def may_read_any_key(self, command: bytes) -> bool:
        return any(selector.may_read_any_key(command) for selector in self.selectors)

    def may_subscribe(self, kind: Kind, name: bytes) -> bool:
        return any(
            selector.covers_channel(name, is_pattern=kind is Kind.PATTERN)
            for selector in self.selectors
        )

    def accepts(self, password: bytes) -> bool:
        """Check a password in constant time."""
        offered = digest(password)
        found = False
        for stored in self.passwords:
            found |= hmac.compare_digest(stored, offered)
        return self.enabled and (self.no_password or found)

    def draft(self) -> User:
        """Return a copy on which rules can be tried without affecting this user."""
        draft = User(self.name)
        draft.take(self)
        draft.passwords = self.passwords.copy()
        draft.selectors = [selector.copy() for selector in self.selectors]
        return draft

    def take(self, draft: User) -> None:
        """Adopt the draft's state in place, and recompute ``unrestricted``."""
        self.enabled = draft.enabled
        self.no_password, self.passwords = draft.no_password, draft.passwords
        self.sanitized = draft.sanitized
        self.selectors = draft.selectors
        self.unrestricted = any(selector.unlimited for selector in self.selectors)

    def flags(self) -> list[bytes]:
        flags = [b"on" if self.enabled else b"off"]
        if self.no_password:
            flags.append(b"nopass")
        return [*flags, b"sanitize-payload" if self.sanitized else _NOT_SANITIZED]

    def __bytes__(self) -> bytes:
        """Format the user as a line of ACL LIST and of the ACL file."""
        passwords = [b"#" + password for password in self.passwords]
        others = [b"(%b)" % bytes(selector) for selector in self.selectors[1:]]
        parts = (b"user", self.name, *self.flags(), *passwords)
        return b" ".join((*parts, bytes(self.root), *others))


def digest(password: bytes) -> bytes:
    return hashlib.sha256(password).hexdigest().encode()


def _priority(refusal: Refusal) -> tuple[int, int]:
    """Rank a denial: if every selector denies a request, the highest is reported."""
    return refusal.reason, refusal.index
