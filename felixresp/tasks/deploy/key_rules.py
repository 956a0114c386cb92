"""Give a queue's new partitions the pauses and limits of its keys."""

from __future__ import annotations

from collections.abc import Sequence

from felixresp.client.errors import lacks_permission
from felixresp.client.round_trips import RoundTrips
from felixresp.job_format import GROUP, side_key
from felixresp.tasks.queues import Queue
from felixresp.worker.failures import warn

_UNTIL_RESUMED = -1
_NO_LIMITS = "0:0"
_NOT_COPIED = "%s: cannot copy the pauses and limits of keys, if any, to %s: %s"


def inherit_rules(queue: Queue, streams: Sequence[str]) -> RoundTrips[None]:
    """Copy the rules into those of the streams that no worker has listed yet. ``Key``
    keeps the listed ones alike."""
    (listed,) = yield [("SMEMBERS", side_key(queue.name, "streams"))]
    if not isinstance(listed, list):
        return
    for stream in streams:
        if stream not in listed and (error := (yield from _copy(listed, stream))):
            warn(_NOT_COPIED, queue.name, stream, error)


def _copy(sources: Sequence[str], stream: str) -> RoundTrips[Exception | None]:
    """Copy from the first source that still exists."""
    for source in sorted(sources):
        theirs, own = yield [
            ("XGROUP", "KEYS", one, GROUP, "RULES") for one in (source, stream)
        ]
        if isinstance(theirs, Exception) and lacks_permission(theirs):
            return theirs
        if isinstance(own, Exception):  # It has no group yet, or the server no rules.
            break
        if isinstance(theirs, str):
            return (yield from _add_rules(stream, own, theirs))
    return None


def _add_rules(stream: str, own: str, more: str) -> RoundTrips[Exception | None]:
    merged = _merged(own, more)
    if merged == own:
        return None
    (reply,) = yield [("XGROUP", "CONFIG", "SET", stream, GROUP, "key-rules", merged)]
    return reply if isinstance(reply, Exception) else None


def _merged(own: str, more: str) -> str:
    """Give each key the longer pause, and its own limits if it has any. For the format,
    see engine/groups/lanes/key_rules.py."""
    pauses: dict[str, int] = {}
    limits: dict[str, str] = {}
    for word in f"{own} {more}".split():
        name, until_ms, limit = word.split(":", 2)
        ends_ms = int(until_ms), pauses.get(name, 0)
        pauses[name] = _UNTIL_RESUMED if _UNTIL_RESUMED in ends_ms else max(ends_ms)
        if limits.get(name, _NO_LIMITS) == _NO_LIMITS:
            limits[name] = limit
    return " ".join(sorted(f"{name}:{pauses[name]}:{limits[name]}" for name in pauses))
