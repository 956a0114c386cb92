"""Ask for an overview and for reasons, also of a server that lacks some options."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from felixresp.client.connection import Arg, Client, Request
from felixresp.client.errors import ReplyError
from felixresp.client.overview import Overview, lacks_lists, read_overview


def ask_if_possible(server: Client, requests: Iterable[Request]) -> Any:
    """Return the first reply that is no error, or an empty list. For details that the
    user may not read, or that an older server lacks."""
    for request in requests:
        with suppress(ReplyError):
            return server.ask(*request)
    return []


def ask_overview(server: Client, *options: Arg) -> Overview:
    try:
        return read_overview(server.ask("XOVERVIEW", *options, "LISTS"))
    except ReplyError as error:
        if not lacks_lists(error):
            raise
    return read_overview(server.ask("XOVERVIEW", *options))
