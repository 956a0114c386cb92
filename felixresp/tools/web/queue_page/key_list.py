"""A queue's keys, the largest backlog first."""

from __future__ import annotations

from felixresp.client.errors import ReplyError
from felixresp.tools.display import keys
from felixresp.tools.queries.queues.keys import (
    NAME_BYTES_MAX,
    ROWS_MAX,
    STATES,
    KeyList,
    list_keys,
)
from felixresp.tools.web.key_filter import read_key
from felixresp.tools.web.queue_page.listing import Listing
from felixresp.tools.web.queue_view import QueueView
from felixresp.tools.web.visit import Visit

ROWS = 20
_CHOICES = "", "paused", "failing"


async def read_keys(visit: Visit, queue: QueueView) -> Listing:
    """List the keys, or look one up. A refusal takes the place of the rows."""
    key, only = read_key(visit), visit.text("only")
    if key or only not in _CHOICES:
        only = ""
    count = min(visit.number("rows") or ROWS, ROWS_MAX)

    streams = list(queue.described) or queue.keys
    try:
        trips = list_keys(streams, queue.group, count, only=only, key=key)
        found, refusal = await visit.session.server.run(trips), ""
    except ReplyError as error:
        found, refusal = KeyList(), keys.refusal(error, "keys")

    context = {
        "found": found,
        "refusal": refusal,
        "job_key": key,
        "only": only,
        "choices": _CHOICES,
        "states": STATES,
        "rows": None if count == ROWS else count,
        "more_rows": min(count * 10, ROWS_MAX) if count < ROWS_MAX else None,
        "name_bytes_max": NAME_BYTES_MAX,
        "wording": keys,
    }
    return Listing("queue/keys.html", "keys", context, {"job_key": key})
