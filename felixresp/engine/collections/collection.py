"""The base class of hashes, lists, sets and sorted sets, and of their snapshots."""

from __future__ import annotations

from collections.abc import Iterable
from typing import ClassVar, Final

from felixresp.engine.errors import UnknownTag
from felixresp.engine.ledger import Ledger
from felixresp.engine.value import TEXT_BYTES, Value

# A record under the value's number: its part, the rest of its key, and its data (None:
# delete the record).
Row = tuple[str, bytes, bytes | None]

_HOLE_BYTES: Final = 50


def packed_bytes(size: int) -> int:
    """Estimate the memory of a packed form, with the holes that packing leaves."""
    return TEXT_BYTES + _HOLE_BYTES + size + size // 8


class Collection(Value):
    """A value that changes by ``Edited``, and whose key goes when it is empty."""

    TAG: ClassVar[int]  # Its type in the journal. In records and DUMP it is one higher.
    LAST_OP: ClassVar[int]  # Its operations are numbered from 1.
    __slots__ = ("noted_bytes",)

    def __init__(self, ledger: Ledger, number: int, db: int, key: bytes) -> None:
        super().__init__(ledger, number, db, key)
        self.noted_bytes = 0  # Its size in ``Unpacked``; 0 if it is not there.

    def length(self) -> int:
        raise NotImplementedError

    def apply(self, op: int, words: list[bytes]) -> int:
        """Apply an edit, live or in recovery. Return a count for the reply."""
        raise NotImplementedError

    def require_op(self, op: int) -> None:
        """Check a stored edit: ``apply`` would take an unknown one for another."""
        if not 0 < op <= self.LAST_OP:
            raise UnknownTag(op, "operation")

    def release(self) -> None:
        """Let go of the contents, as the key was removed.

        FLUSHDB calls this only for ``CollectionMaintenance.large``, maybe later.
        """
        raise NotImplementedError

    def pack(self) -> None:
        """Take the form in which a small collection rests; see ``Unpacked``."""

    def unpacked_bytes(self) -> int:
        """Estimate, in constant time, the memory that ``pack`` would free."""
        raise NotImplementedError

    def missing(self, words: list[bytes]) -> list[bytes]:
        """Return those words of an unconfirmed pop that are to be put back."""
        return words

    # --- checkpoints

    def load(self, body: bytes) -> None:
        """Fill an empty value from its snapshot's ``body``."""
        raise NotImplementedError

    def load_row(self, part: str, key: bytes, data: bytes) -> None:
        """Add one of the records under the value's number, in the order of keys."""
        raise NotImplementedError

    def loaded(self) -> None:
        """Finish loading a value with parts. Raises ValueError if one is missing."""

    # --- DUMP, RESTORE and COPY

    def prepare_dump(self, bytes_max: int) -> None:
        """Raise TooLarge or NotResident if ``dump`` cannot run."""
        raise NotImplementedError

    def dump(self) -> list[bytes]:
        """Return the contents, in pieces."""
        raise NotImplementedError

    def restore(self, data: bytes) -> None:
        """Fill an empty value from a client's bytes. Raises BadPayload."""
        raise NotImplementedError

    def restored(self) -> None:
        """Register whatever ``restore`` left out while it could still fail."""


class CollectionSnapshot:
    """A collection as a checkpoint stores it. ``body`` ends its own record."""

    __slots__ = ("body", "db", "expire_ms", "key", "number", "value")

    def __init__(self, value: Collection, body: bytes) -> None:
        self.value = value
        self.number = value.number
        self.db = value.db
        self.key = value.key
        self.expire_ms = value.expire_ms
        self.body = body

    def rows(self) -> Iterable[Row]:
        """Yield the other records to write and delete, and update ``body``.

        The checkpoint's thread calls this, and may do so again after a failure.
        """
        return ()

    def stored(self) -> None:
        """The checkpoint was committed. The value may have been dropped since."""

    def give_back(self) -> None:
        """The checkpoint failed: leave what it did not store to the next one."""
