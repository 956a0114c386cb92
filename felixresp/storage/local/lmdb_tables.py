"""What all code that opens the LMDB file agrees on."""

from __future__ import annotations

from typing import Final

# py-lmdb's `lib_version` for new files: LMDB 0.9, whose format every release reads.
ENGINE: Final = 0
STATE: Final = b"state"  # The name of a table, and the key of its one record.
PAYLOADS: Final = "payloads"
SLICES: Final = "slices"  # A payload may continue here.
# Under this number, which no payload has, it lists the slices that are to be deleted.
DEFERRED: Final = bytes(7)
