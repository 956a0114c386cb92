"""Requests for failure reasons, with what to ask a server that knows no patterns."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from felixresp.client.connection import Arg, Request
from felixresp.client.details import EntryStory, Reason
from felixresp.client.overview import Group
from felixresp.client.reply_maps import read_map

RETRIES_MAX = 10_000  # XGROUP RETRIES looks at no more entries.
_HOUR_MS = 3_600_000


def pattern_requests(key: bytes, group: bytes, *options: Arg) -> Sequence[Request]:
    """Count dead letters by pattern; the second request is for an older server."""
    start = "XDLQ", "REASONS", key, group
    return (*start, "BYPATTERN", *options), (*start, *options)


def cause_requests(key: bytes, group: Group, now: int) -> Sequence[Request]:
    """Requests for the reason behind a group's state, to be tried in turn."""
    if group.state == "dying":
        return pattern_requests(key, group.name, "SINCE", now - _HOUR_MS, "COUNT", 1)
    return [("XEXPLAIN", key, group.name, group.failing_id)] if group.failing_id else ()


def read_cause(group: Group, reply: Any) -> Reason:
    """Read the reply to one of cause_requests()."""
    if group.state == "dying":
        return read_map(Reason, reply[0]) if reply else Reason()
    return Reason(read_map(EntryStory, reply).last_reason)


def read_reasons(reply: Any) -> Sequence[Reason]:
    return [read_map(Reason, row) for row in reply]
