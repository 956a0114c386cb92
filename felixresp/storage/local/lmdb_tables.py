"""What all code that opens the LMDB file agrees on."""

from __future__ import annotations

from typing import Final

# py-lmdb's `lib_version` for new files: LMDB 0.9, whose format every release reads.
ENGINE: Final = 0
STATE: Final = b"state"  # The name of a table, and the key of its one record.
PAYLOADS: Final = "payloads"
SLICES: Final = "slices"  # The table of payloads' ends, which share pages.
# The key prefix in SLICES of the lists of slices that are yet to be deleted. No payload
# has this number.
DEFERRED: Final = bytes(7)
