"""Tell a queue that has nothing to report from a name that is no queue's."""

from __future__ import annotations

from felixresp.client.errors import FatalError, ReplyError
from felixresp.tools.display.escaping import printable
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.overview import exactly
from felixresp.tools.queries.queues import ask_queues


def no_queue(name: bytes) -> FatalError:
    return FatalError(f"there is no queue {printable(name)}: see felixresp queues")


def require_stream(server: Client, name: bytes, if_list: str) -> None:
    """Raise FatalError if there is no such queue, or if it is a list. ``if_list`` says
    what a list lacks."""
    try:
        found = server.run(ask_queues("MATCH", exactly(name)))
    except ReplyError:  # The user may not ask, or a shard is down.
        return
    if found.streams:
        return
    if not found.lists.count:
        raise no_queue(name)
    msg = f"{printable(name)} is a list, so {if_list}: see felixresp queues"
    raise FatalError(msg)
