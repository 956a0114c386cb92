"""The users that were changed at run time, as a file in the data directory.

It has the rows that PostgreSQL's table ``setting`` has for users, so it holds passwords
only as hashes. Each change replaces the whole file, and there is none without a row.

The checksum needs no new format, so that a rollback can read the file. A release that
does not know the checksum ignores it, and writes a file without one.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final
from zlib import crc32

from felixresp.storage.base import Corrupt, SharedSettings, StoreError
from felixresp.storage.formats.frames import refuse_unknown
from felixresp.storage.local.damage.advice import data_directory
from felixresp.storage.local.damage.file_errors import unusable
from felixresp.storage.local.disk import write_durably
from felixresp.system.files import sync_directory

STORED_USERS_FILE: Final = "stored-users.json"
_FORMAT: Final = 1
_ENCODING: Final = "latin-1"  # Names and patterns may contain any bytes.


class DamagedUsers(Corrupt):
    """The file of the stored users is damaged. No repair can tell what it had."""

    def __init__(self, path: Path) -> None:
        directory = data_directory(path.parent)
        is_shard = directory != path.parent.absolute()
        copy = "copy another shard's over it" if is_shard else "put the file back"
        super().__init__(
            f"{path} is damaged; {copy}, or run"
            f" `felixresp reset-users {shlex.quote(str(directory))}` and repeat the"
            " changes of users and passwords that were made at run time"
        )
        self.path = path


class StoredUsers:
    """The caller has locked the directory. The methods raise StoreError."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / STORED_USERS_FILE
        self._lacks_checksum = False
        self.rows: Mapping[bytes, SharedSettings] = {}

    def load(self) -> None:
        try:
            self.rows = self._decode(json.loads(self._path.read_bytes()))
        except FileNotFoundError:
            self.rows = {}
        except OSError as error:
            raise unusable(self._path.parent, error) from None
        except ValueError, LookupError, TypeError, AttributeError, RecursionError:
            raise DamagedUsers(self._path) from None

    def add_checksum(self) -> None:
        """Write a loaded file again if it has no checksum. If that fails, the next
        start tries again."""
        if self._lacks_checksum:
            with suppress(StoreError):
                self.save({})

    def save(self, changed: Mapping[bytes, SharedSettings | None]) -> None:
        """Store the changes durably; None removes a row."""
        both = {**self.rows, **changed}
        rows = {name: row for name, row in both.items() if row is not None}
        try:
            self._write(rows)
        except OSError as error:
            msg = f"cannot write {self._path}: {error.strerror}"
            raise StoreError(msg) from None
        self.rows, self._lacks_checksum = rows, False

    def _decode(self, found: dict[str, Any]) -> dict[bytes, SharedSettings]:
        # Verify the checksum first, or a damaged format would look like a later
        # release.
        self._lacks_checksum = "checksum" not in found
        if not self._lacks_checksum and found.pop("checksum") != _checksum(found):
            raise DamagedUsers(self._path)
        refuse_unknown(found["format"], _FORMAT, str(self._path))
        if found.keys() != {"format", "rows"}:  # The checksum's own name is damaged.
            raise DamagedUsers(self._path)

        rows = [[text.encode(_ENCODING) for text in row] for row in found["rows"]]
        return {name: SharedSettings(*values) for name, *values in rows}

    def _write(self, rows: Mapping[bytes, SharedSettings]) -> None:
        if not rows:
            self._path.unlink(missing_ok=True)
            sync_directory(self._path.parent)
            return

        texts = [
            [part.decode(_ENCODING) for part in (name, *row)]
            for name, row in rows.items()
        ]
        content = {"format": _FORMAT, "rows": texts}
        text = json.dumps({**content, "checksum": _checksum(content)})
        write_durably(self._path, text + "\n")


def _checksum(content: Mapping[str, object]) -> int:
    return crc32(json.dumps(content).encode())
