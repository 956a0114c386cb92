"""The rows in which a store keeps what was changed at run time, and what the tools do
with them.

A setting's row has the setting's name.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from felixresp.server.failover.saved_values import SavedValues
from felixresp.storage.base import SharedSettings, Store
from felixresp.storage.checkpoint.backup_file import UserRows

USER: Final = b"user "  # The prefix of a user's row; no setting's name starts with it.
# Only shards store this row. It has the version of the users, by which they keep them
# in sync (server/bus/user_sync.py), and a digest of the users that they started with.
USERS_VERSION: Final = b"users version"
# This row says which values were saved to a file (saved_values.py).
SAVED_VALUES: Final = b"saved values"
# Release 0.10.0 stored the password itself in this row. The default user's row has its
# hash, so this one is deleted.
CLEAR_PASSWORD: Final = b"requirepass"
# This is no row, but a name among the saved values. It has the hashes of a requirepass
# that a line ``user default`` overrides.
OVERRIDDEN_PASSWORD: Final = b"overridden requirepass"


def rows_for_backup(store: Store) -> UserRows:
    """Return a copy of a running server's rows about users."""
    users = _about_users(store.stored_settings)
    # The saved values matter only beside the rows that they describe.
    return users if users.keys() - {SAVED_VALUES} else {}


def copy_users(source: Store, target: Store) -> set[bytes]:
    """Copy the stored users. Return the names of the settings, which are not copied.
    Raises StoreError."""
    rows = source.load_settings()
    users = _about_users(rows)
    if users:
        target.load_settings()
        target.save_settings(users)
    return rows.keys() - users.keys() - {CLEAR_PASSWORD}


def replace_users(store: Store, new: UserRows) -> Mapping[bytes, SharedSettings]:
    """Replace all rows about users by ``new``, and return the rows that the store had.
    Raises StoreError."""
    rows = store.load_settings()
    users = {name for name in rows if name.startswith(USER)}
    changed: dict[bytes, SharedSettings | None] = dict.fromkeys(
        [*users, USERS_VERSION, CLEAR_PASSWORD]
    )

    # The saved values of settings stay.
    saved = SavedValues(rows[SAVED_VALUES].value if SAVED_VALUES in rows else b"", "")
    for name in (*changed, OVERRIDDEN_PASSWORD):
        saved.forget(name)
    has_settings = bool(rows.keys() - changed.keys() - {SAVED_VALUES})
    changed[SAVED_VALUES] = SharedSettings(b"", saved.dump()) if has_settings else None

    store.save_settings({**changed, **new})
    return rows


def user_lines(rows: Mapping[bytes, SharedSettings]) -> dict[bytes, bytes]:
    """Return each changed user's ACL line, by its name. That of a deleted user is
    empty."""
    return {
        name.removeprefix(USER): row.value
        for name, row in rows.items()
        if name.startswith(USER)
    }


def _about_users(rows: Mapping[bytes, SharedSettings]) -> UserRows:
    return {
        name: row
        for name, row in rows.items()
        if name.startswith(USER) or name in (USERS_VERSION, SAVED_VALUES)
    }
