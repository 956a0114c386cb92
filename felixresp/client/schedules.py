"""The first of a stream's scheduled jobs and cron schedules: requests and replies."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from felixresp.client.connection import Request
from felixresp.client.details import Cron, Scheduled
from felixresp.client.errors import ReplyError
from felixresp.client.overview import Stream
from felixresp.client.reply_maps import read_map

_ROWS = 10
_SCHEDULE, _CRON = "xschedule|list", "xcron|list"


@dataclass(frozen=True, slots=True)
class Schedules:
    scheduled: Sequence[Scheduled] = ()  # In the order of enqueueing.
    cron: Sequence[Cron] = ()  # Those that have stopped, then by their next time.
    refused: Sequence[str] = ()  # The permissions that the user lacks.


def schedule_requests(stream: Stream) -> Mapping[str, Request]:
    """Return the commands to send, by permission. There are none for a stream of a
    server that is too old to have them."""
    requests: dict[str, Request] = {}
    if stream.scheduled:
        requests[_SCHEDULE] = "XSCHEDULE", "LIST", stream.key, "COUNT", _ROWS
    if stream.cron_schedules:
        requests[_CRON] = "XCRON", "LIST", stream.key
    return requests


def read_schedules(replies: Mapping[str, Any]) -> Schedules:
    """``replies`` has the keys of the requests; a refused one has a ReplyError."""
    rows = {
        name: one for name, one in replies.items() if not isinstance(one, ReplyError)
    }
    cron = [read_map(Cron, row) for row in rows.get(_CRON, ())]
    return Schedules(
        [read_map(Scheduled, row) for row in rows.get(_SCHEDULE, ())],
        sorted(cron, key=lambda one: one.next)[:_ROWS],
        [name for name in replies if name not in rows],
    )
