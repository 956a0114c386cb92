"""What a repair has found, and what that means for the data."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from itertools import count

from felixresp.engine.ids import EntryID, format_id
from felixresp.engine.value import Value
from felixresp.shard_map import Shard, key_slot

Progress = Callable[[str], None]  # Called with the name of a counter, to add one to it.

DAMAGED = "damaged"  # A fault in a file. By itself it costs no data.
DROPPED = "dropped"
FINISHED = "finished"  # Dropped entries that no group would have delivered again.
REBUILT = "rebuilt"
REPEATED = "repeated"
UNKNOWN = "unknown"  # Entries that are kept, but whose outcome is lost.
_LOSSES = DROPPED, FINISHED, REBUILT, REPEATED, UNKNOWN
RENAME_IT = "; no worker reads it, so RENAME it before workers and producers start"
_NAME_BYTES_MAX = 500


class Report:
    """The findings in one folder. Equal ones are counted."""

    def __init__(self) -> None:
        self._found: dict[str, Counter[str]] = {
            kind: Counter() for kind in (DAMAGED, *_LOSSES)
        }

    def add(self, kind: str, text: str) -> None:
        self._found[kind][text] += 1

    @property
    def is_empty(self) -> bool:
        return not any(self._found.values())

    @property
    def is_lossless(self) -> bool:
        return not any(self._found[kind] for kind in _LOSSES)

    def lines(self) -> list[str]:
        return [
            f"{kind}: {text}" + (f" ({times} times)" if times > 1 else "")
            for kind, texts in self._found.items()
            for text, times in texts.items()
        ]


def quote(name: bytes) -> str:
    """Quote a user's text, with all that is not printable escaped."""
    return repr(name[:_NAME_BYTES_MAX])[1:] + "..." * (len(name) > _NAME_BYTES_MAX)


def name_key(db: int, key: bytes) -> str:
    return quote(key) + (f" in database {db}" if db else "")


def name_value(value: Value) -> str:
    return f"{value.TYPE.decode()} {name_key(value.db, value.key)}"


def name_id(id_: EntryID) -> str:
    return format_id(id_).decode()


def name_range(first: EntryID, last: EntryID) -> str:
    return f"{name_id(first)} to {name_id(last)}"


def substitute_name(number: int) -> bytes:
    return b"recovered:%d" % number


def substitute_key(
    number: int, shard: Shard, is_taken: Callable[[bytes], bool]
) -> bytes:
    """Return a free key of the shard in database 0, for a value without a name."""
    name = substitute_name(number)
    keys = (b"%b:%d" % (name, turn) if turn else name for turn in count())
    return next(key for key in keys if is_in(shard, 0, key) and not is_taken(key))


def is_in(shard: Shard, db: int, key: bytes) -> bool:
    return shard.first_slot <= key_slot(db, key) <= shard.last_slot
