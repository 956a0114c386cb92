"""Tell a task queue from a stream of events, which needs no group."""

from __future__ import annotations

from felixresp.engine.groups.lanes.fields import value_of
from felixresp.engine.streams.stream import Stream


def holds_tasks(stream: Stream) -> bool:
    """Whether the newest entry is a task's job. The stream remembers the answer, so an
    evicted entry is read only once. Raises NotResident."""
    version = stream.entries_added, stream.length
    if stream.holds_tasks is None or stream.holds_tasks[0] != version:
        entry = stream.entry(stream.top_id()) if stream.length else None
        stream.holds_tasks = version, bool(entry and value_of(entry, b"task"))
    return stream.holds_tasks[1]
