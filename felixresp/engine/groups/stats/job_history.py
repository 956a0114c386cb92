"""The records of succeeded jobs, in a capped stream beside their queue.

docs/reference/job-format.md describes them.
"""

from __future__ import annotations

import re
from typing import Final

from felixresp.engine.groups.group import Group
from felixresp.engine.groups.lanes.fields import value_of
from felixresp.engine.groups.stats.trim_losses import trim_below
from felixresp.engine.ids import EntryID, digits_of, format_id
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.trimming import Trim, trim_end
from felixresp.job_format import HISTORY_NAME, RECORD_VALUE_BYTES

_KEY_SUFFIX: Final = f":{HISTORY_NAME}".encode()
_COPIED_FIELDS: Final = b"task", b"args", b"kwargs", b"key", b"once"
# The start of a child's field ``parent``: four JSON strings and two numbers.
_PLACE_IN_JOIN: Final = re.compile(rb'\[(?:"(?:[^"\\]|\\.)*+",){4}\d++,\d++(?=[,\]])')
# A history of up to this length is trimmed exactly. A longer one loses only whole
# stream nodes, since those can be removed without reading them from disk.
_EXACT_LENGTH_MAX: Final = 1000
_TRIM_LIMIT: Final = 10_000


def is_history(stream: Stream) -> bool:
    """Whether the stream is a job history, which reports leave out.

    A history with a group, such as one for an export, counts as an ordinary queue,
    because that group can fall behind like any other.
    """
    return not stream.groups and stream.key.endswith(_KEY_SUFFIX)


def record_of(
    group: Group, id_: EntryID, result: bytes, steps: bytes, to_wall_ms: int
) -> list[bytes] | None:
    """Return the fields of a job's record, or None if the job was deleted.

    Call this before the ack. ``to_wall_ms`` is how far the system clock is ahead of the
    engine's. Raises NotResident.
    """
    entry = group.stream.entry(id_)
    if entry is None:
        return None

    entry_id = format_id(id_)
    own_id = value_of(entry, b"id") or value_of(entry, b"id_prefix") + entry_id
    attempts, first_ms = _attempts_and_first_delivery(group, id_)
    redrives = _redrives(group, id_)

    values = [(name, value_of(entry, name)) for name in _COPIED_FIELDS]
    values += [
        (b"id", own_id),
        (b"entry", entry_id),
        (b"attempts", digits_of(attempts)),
        (b"delivered", digits_of(first_ms + to_wall_ms) if first_ms else b""),
        (b"redriven", digits_of(redrives) if redrives else b""),
        (b"result", result),
        (b"steps", steps),
        (b"parent", _short_parent(value_of(entry, b"parent"))),
    ]
    return _as_record(values)


def trim_history(history: Stream, length_max: int) -> int:
    """Remove the oldest records, and return their number. Raises NotResident."""
    if history.length <= length_max:
        return 0

    # A trim removes no node that has more entries than its limit, so the limit must
    # cover the first node.
    limit = max(_TRIM_LIMIT, history.padded_nodes[history.padding].live)
    whole_nodes = history.length > _EXACT_LENGTH_MAX
    return trim_below(
        history, trim_end(history, Trim(length_max, 0, whole_nodes, limit))
    )


def _attempts_and_first_delivery(group: Group, id_: EntryID) -> tuple[int, int]:
    if id_ in group.pending:
        tally = group.tally(id_)
        return tally.attempts, tally.first_ms
    letter = group.dead_letters.listed.get(id_)
    if letter is not None:
        return letter.attempts, letter.first_delivered_ms
    # The job is neither pending nor dead, so a crash has lost its delivery.
    return 1, 0


def _redrives(group: Group, id_: EntryID) -> int:
    if letter := group.dead_letters.redriven.get(id_):
        return letter.redriven + 1
    # If the ack comes late, the job may already be a dead letter.
    letter = group.dead_letters.listed.get(id_)
    return letter.redriven if letter else 0


def _short_parent(parent: bytes) -> bytes:
    """Return a child's field ``parent`` without its ancestors' keys, which can be long.
    Return nothing for a field of this name that a producer uses for something else."""
    place = _PLACE_IN_JOIN.match(parent[:RECORD_VALUE_BYTES])
    return place[0] + b"]" if place else b""


def cut_value(value: bytes) -> bytes:
    """Return the start of a long value, for a record. The cut drops a partial UTF-8
    character, which would break a client that decodes its replies."""
    return value[:RECORD_VALUE_BYTES].decode("utf-8", "ignore").encode()


def _as_record(values: list[tuple[bytes, bytes]]) -> list[bytes]:
    """Return the record's names and values as a flat list. Empty values are left out.
    Long ones are cut, and the field ``cut`` lists their names."""
    record: list[bytes] = []
    cut: list[bytes] = []
    for name, value in values:
        if len(value) > RECORD_VALUE_BYTES:
            record += [name, cut_value(value)]
            cut.append(name)
        elif value:
            record += [name, value]

    if cut:
        record += [b"cut", b" ".join(cut)]
    return record
