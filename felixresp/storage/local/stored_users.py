"""The users that were changed at run time, as a file in the data directory.

It has the rows that PostgreSQL's table ``setting`` has for users, so it holds passwords
only as hashes. Each change replaces the whole file, and there is none without a row.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from felixresp.storage.base import Corrupt, SharedSettings, StoreError
from felixresp.storage.formats.frames import refuse_unknown
from felixresp.storage.local.damage.file_errors import unusable
from felixresp.storage.local.disk import write_durably
from felixresp.system.files import sync_directory

STORED_USERS_FILE: Final = "stored-users.json"
_FORMAT: Final = 1
_ENCODING: Final = "latin-1"  # Names and patterns may contain any bytes.


class StoredUsers:
    """The caller has locked the directory. Raises StoreError."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / STORED_USERS_FILE
        self.rows = self._read()

    def save(self, changed: Mapping[bytes, SharedSettings | None]) -> None:
        """Store the changes durably; None removes a row."""
        both = {**self.rows, **changed}
        rows = {name: row for name, row in both.items() if row is not None}
        try:
            self._write(rows)
        except OSError as error:
            msg = f"cannot write {self._path}: {error.strerror}"
            raise StoreError(msg) from None
        self.rows = rows

    def _read(self) -> dict[bytes, SharedSettings]:
        try:
            found = json.loads(self._path.read_bytes())
            refuse_unknown(found["format"], _FORMAT, str(self._path))
            rows = [[text.encode(_ENCODING) for text in row] for row in found["rows"]]
            return {name: SharedSettings(*values) for name, *values in rows}
        except FileNotFoundError:
            return {}
        except OSError as error:
            raise unusable(self._path.parent, error) from None
        except ValueError, LookupError, TypeError, AttributeError:
            msg = (
                f"{self._path} is damaged; put the file back, or delete it and repeat"
                " the changes of users and passwords that were made at run time"
            )
            raise Corrupt(msg) from None

    def _write(self, rows: Mapping[bytes, SharedSettings]) -> None:
        if not rows:
            self._path.unlink(missing_ok=True)
            sync_directory(self._path.parent)
            return

        texts = [
            [part.decode(_ENCODING) for part in (name, *row)]
            for name, row in rows.items()
        ]
        write_durably(self._path, json.dumps({"format": _FORMAT, "rows": texts}) + "\n")
