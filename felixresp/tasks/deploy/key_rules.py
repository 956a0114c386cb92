"""Read the pauses and limits of a queue's keys, and give them to new partitions.

They are read as a setting, which every worker's ACL user may do. For its format, see
engine/groups/lanes/key_rules.py.
"""

from __future__ import annotations

from collections.abc import Sequence
from urllib.parse import unquote_to_bytes

from felixresp.client.round_trips import RoundTrips, fields_of
from felixresp.job_format import GROUP, side_key
from felixresp.tasks.queues import Queue
from felixresp.worker.failures import warn

_UNTIL_RESUMED = -1
_NO_LIMITS = "0:0"
SETTING = "key-rules"
_NOT_COPIED = "%s: cannot copy the pauses and limits of keys to %s; set them again: %s"


def _read(*streams: str) -> RoundTrips[list[str | None]]:
    """Return each stream's rules; None if it has no group."""
    replies = yield [("XGROUP", "CONFIG", "GET", s, GROUP, SETTING) for s in streams]
    return [fields_of(reply).get(SETTING) for reply in replies]


def timed_pauses(stream: str) -> RoundTrips[list[tuple[bytes, int]]]:
    """Return the keys whose pause ends by itself, each with that time."""
    (rules,) = yield from _read(stream)
    words = [word.split(":") for word in (rules or "").split()]
    return [(unquote_to_bytes(name), int(ms)) for name, ms, *_ in words if int(ms) > 0]


def limits_a_key(rules: str) -> bool:
    """Tell whether the setting has a rule that is more than a pause."""
    return not all(word.endswith(f":{_NO_LIMITS}") for word in rules.split())


def inherit_rules(queue: Queue, streams: Sequence[str]) -> RoundTrips[None]:
    """Copy the keys' pauses and limits into each stream that no worker has listed yet.

    The listed streams need no copy, since ``Key`` sends its commands to all of them.
    """
    (listed,) = yield [("SMEMBERS", side_key(queue.name, "streams"))]
    if not isinstance(listed, list):
        return
    for stream in streams:
        if stream not in listed and (error := (yield from _copy(listed, stream))):
            warn(_NOT_COPIED, queue.name, stream, error)


def _copy(sources: Sequence[str], stream: str) -> RoundTrips[Exception | None]:
    """Copy from the first source that still exists."""
    for source in sorted(sources):
        theirs, own = yield from _read(source, stream)
        if own is None:
            break
        if theirs is not None:
            return (yield from _add_rules(stream, own, theirs))
    return None


def _add_rules(stream: str, own: str, more: str) -> RoundTrips[Exception | None]:
    merged = _merged(own, more)
    if merged == own:
        return None
    (reply,) = yield [("XGROUP", "CONFIG", "SET", stream, GROUP, SETTING, merged)]
    return reply if isinstance(reply, Exception) else None


def _merged(own: str, more: str) -> str:
    """Give each key the longer pause, and its own limits if it has any."""
    pauses: dict[str, int] = {}
    limits: dict[str, str] = {}
    for word in f"{own} {more}".split():
        name, until_ms, limit = word.split(":", 2)
        ends_ms = int(until_ms), pauses.get(name, 0)
        pauses[name] = _UNTIL_RESUMED if _UNTIL_RESUMED in ends_ms else max(ends_ms)
        if limits.get(name, _NO_LIMITS) == _NO_LIMITS:
            limits[name] = limit
    return " ".join(sorted(f"{name}:{pauses[name]}:{limits[name]}" for name in pauses))
