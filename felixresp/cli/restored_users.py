"""The users that ``restore`` brings back, and what it says about them."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from felixresp.commands.error_texts import escaped
from felixresp.server.failover.stored_rows import replace_users, user_lines
from felixresp.storage.base import Store
from felixresp.storage.checkpoint.backup_file import BackupFile

_LISTED_USERS_MAX = 200


class RestoredUsers:
    """The stored users of a backup, which has a file for each shard. The methods raise
    StoreError."""

    def __init__(self, backups: Sequence[BackupFile]) -> None:
        self._rows = [backup.users() for backup in backups]
        self._lines = {
            name: line
            for rows in reversed(self._rows)  # Shard 0 gets each change first.
            for name, line in user_lines(rows).items()
        }
        # A store without keys can have stored users, for example after a FLUSHALL.
        self._target_users: set[bytes] = set()

    def write(self, store: Store, shard_id: int = 0) -> None:
        """Give the store a shard's users. A backup without any leaves the store's own,
        because it may be of a release that saved none."""
        new = self._rows[shard_id]
        old = replace_users(store, new) if any(self._rows) else store.load_settings()
        self._target_users |= {
            name for name, _ in user_lines(old).items() - user_lines(new).items()
        }

    def summary(self) -> list[str]:
        if not any(self._rows):
            lines = [
                "the backup has no stored users; if users or passwords were changed at"
                " run time, repeat that"
            ]
            if self._target_users:
                lines.append(f"the target keeps its own: {_listed(self._target_users)}")
            return lines

        changed = {name for name, line in self._lines.items() if line}
        parts = {
            "users brought back as they were at the backup": changed,
            "users that stay deleted": self._lines.keys() - changed,
            "users whose changes in the target were dropped": self._target_users,
        }
        return [
            *(f"{title}: {_listed(names)}" for title, names in parts.items() if names),
            "start with the flags and ACL file as they were at the backup, and repeat"
            " any revocation that was made after the backup",
        ]


def _listed(names: Collection[bytes]) -> str:
    listed = escaped(b", ".join(sorted(names)[:_LISTED_USERS_MAX])).decode()
    more = len(names) - _LISTED_USERS_MAX
    return f"{listed}, and {more} more" if more > 0 else listed
