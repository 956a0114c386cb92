"""Release what a deleted stream holds."""

from __future__ import annotations

from typing import Final

from felixresp.engine.streams.stream import Stream

_OBJECT_BYTES: Final = 100  # On average.


def forget_stream(stream: Stream) -> None:
    """Release the cached nodes and connection state of a removed stream."""
    for node in stream.nodes:
        stream.ledger.cache.forget(node)
    stream.ledger.cache.forget_views(stream)
    stream.ledger.rates.forget(stream.number)
    for part in (stream.schedule, stream.cron):
        if part is not None:
            part.detach()
    stream.schedule = stream.cron = None  # They refer back to the stream.
    if stream.groups or stream.producers or stream.releases:  # So do these.
        stream.ledger.garbage += stream.held_bytes() // _OBJECT_BYTES
    for group in stream.groups.values():
        stream.ledger.connections.forget_group(group)
        stream.ledger.rates.forget(group.number)
        stream.ledger.tasks.forget(group)
        group.free_limits()
        stream.ledger.garbage += group.count_objects()
