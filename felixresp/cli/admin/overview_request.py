"""Ask for an overview with lists, also of a server that is too old to have them."""

from __future__ import annotations

from felixresp.client.connection import Arg, Client
from felixresp.client.errors import ReplyError
from felixresp.client.overview import Overview, lacks_lists, read_overview


def ask_overview(server: Client, *options: Arg) -> Overview:
    try:
        return read_overview(server.ask("XOVERVIEW", *options, "LISTS"))
    except ReplyError as error:
        if not lacks_lists(error):
            raise
    return read_overview(server.ask("XOVERVIEW", *options))
