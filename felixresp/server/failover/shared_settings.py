"""Settings and users that are changed at run time, where several servers share a store.

They are kept before they are in force, so the next owner of the data has what was
answered. But who changes a flag or the ACL file later must not be beaten by that: a
value is kept together with the one that the server had started with, and is taken up
only by a server that started with just the same. Each user is a value of its own, as
its line in the ACL file.

The setting ``requirepass`` is the default user's password too, and both are kept.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

from felixresp.commands.error_texts import escaped, not_kept
from felixresp.commands.users.user import DEFAULT_USER, User
from felixresp.commands.users.users import BadUsersFile, Users
from felixresp.config import SETTINGS, InvalidSetting, Settings
from felixresp.log import log_line
from felixresp.storage.base import Store, StoreError
from felixresp.storage.shared import SharedSettings, SharedStore

_USER: Final = b"user "  # No setting's name begins so.
_NEWER: Final = "the flags or the ACL file, which changed since"
_CHANGEABLE: Final = [
    name for name, row in SETTINGS.items() if not (row.fixed or row.local)
]


def load_shared_settings(
    store: Store, settings: Settings, users: Users
) -> Callable[[Mapping[str, str]], None]:
    """Put in force what earlier owners of the data were set to, beside the flags and
    the ACL file. Returns what keeps settings from now on. Raises StoreError."""
    if isinstance(store, SharedStore):
        return _Keeper(store, settings, users).keep_settings
    return lambda _: None


class _Keeper:
    def __init__(self, store: SharedStore, settings: Settings, users: Users) -> None:
        self._store = store
        self._settings = settings
        self._users = users
        everyone = {user.name: user for user in users.all()}
        self._started = {**_texts(settings), **_lines(everyone)}
        self._now = self._started.copy()
        self._take_up(store.kept())
        users.keep = self.keep_users

    def keep_settings(self, texts: Mapping[str, str]) -> None:
        """Raises CommandError. One setting may change others."""
        draft = self._settings.copy()
        for name, text in texts.items():
            draft.set(name, text)
        values = _texts(draft)
        if "requirepass" in texts:
            default = self._users.default_with(draft.requirepass)
            values.update(_lines({DEFAULT_USER: default}))
        self._keep(values)

    def keep_users(self, users: Mapping[bytes, User | None]) -> None:
        """Raises CommandError. None is a user who will be gone."""
        self._keep(_lines(users))

    def _keep(self, values: Mapping[bytes, bytes]) -> None:
        changed: dict[bytes, SharedSettings | None] = {}
        for name, value in values.items():
            if value != self._now.get(name, b""):
                started = self._started.get(name, b"")
                changed[name] = (
                    SharedSettings(started, value) if value != started else None
                )
        if changed:
            try:
                self._store.keep(changed)
            except StoreError as error:
                raise not_kept(str(error)) from None
            self._now.update(values)

    def _take_up(self, kept: Mapping[bytes, SharedSettings]) -> None:
        beaten: list[bytes] = []
        for name, (started, value) in kept.items():
            own, shown = self._started.get(name, b""), escaped(name).decode()
            if not self._is_valid(name, value):  # A newer release may have set it.
                log_line(
                    f"{shown}: what was set at run time is unknown to this release"
                )
            elif own == started:
                self._now[name] = value
            else:
                beaten.append(name)
                if own != value:
                    log_line(
                        f"{shown}: what was set at run time was given up for {_NEWER}"
                    )
        if beaten:
            with suppress(StoreError):  # The next start will find them again.
                self._store.keep(dict.fromkeys(beaten))
        for setting in _CHANGEABLE:
            self._settings.set(setting, _text(self._now[setting.encode()]))
        lines = (line for name, line in self._now.items() if name.startswith(_USER))
        self._users.become(self._users.parse(b"\n".join(lines), b""))

    def _is_valid(self, name: bytes, value: bytes) -> bool:
        try:
            if name.startswith(_USER):
                self._users.parse(value, b"")
            else:
                SETTINGS[name.decode()].parse(_text(value))
        except (KeyError, InvalidSetting, BadUsersFile):
            return False
        return True


def _texts(settings: Settings) -> dict[bytes, bytes]:
    return {
        name.encode(): settings.get(name).encode("utf-8", "surrogateescape")
        for name in _CHANGEABLE
    }


def _text(value: bytes) -> str:
    return value.decode("utf-8", "surrogateescape")


def _lines(users: Mapping[bytes, User | None]) -> dict[bytes, bytes]:
    """Empty for who is gone."""
    return {
        _USER + name: b"" if user is None else bytes(user)
        for name, user in users.items()
    }
