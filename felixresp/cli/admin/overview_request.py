"""Ask for an overview or a queue, also of a server that lacks some options."""

from __future__ import annotations

import sys
from collections.abc import Sequence

from felixresp.client.errors import ReplyError
from felixresp.tools.display.escaping import printable
from felixresp.tools.queries.connection import Arg, Client
from felixresp.tools.queries.overview import Overview, lacks_lists, read_overview
from felixresp.tools.queries.queues import find_queue, keys_with


def group_keys(server: Client, name: bytes, group: bytes) -> Sequence[bytes]:
    """The streams of the queue that have the group. If XOVERVIEW is refused, to this
    user or for a shard that is down, the stream with the queue's name can still be
    used."""
    try:
        queue = None if b"{" in name else server.run(find_queue(name))[0]
    except ReplyError as error:
        reason = printable(str(error).encode())
        print(f"felixresp: partitions are left out: {reason}", file=sys.stderr)
        queue = None
    return keys_with(queue, group) if queue else [name]


def ask_overview(server: Client, *options: Arg) -> Overview:
    try:
        return read_overview(server.ask("XOVERVIEW", *options, "LISTS"))
    except ReplyError as error:
        if not lacks_lists(error):
            raise
    return read_overview(server.ask("XOVERVIEW", *options))
