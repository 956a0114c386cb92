"""The line that opens a link to a primary, and the primary's greeting.

A preamble is a mark, with a secret known only to the servers that share the store, and
then four fields:

    from a    client's address  kind           its local address  last
    standby   HOST:PORT         its port kind  HOST:PORT          the standby's ID
    standby   -                 plain          -                  the standby's ID
    router    HOST:PORT         router         HOST:PORT          ID:FIRST-LAST VERSION
    shard     -                 bus            -                  -

A standby that is about to stop names no client. It is greeted once it may close its
clients' connections; see server/net/held_pops.py.

A router names the client's ID and the slots that it expects; see router_link.py.

If the client has a verified certificate, a standby appends CERTIFIED to the local
address, and a router adds it as a further word. Those are the places that a server
ignores if it does not know the mark.
"""

from __future__ import annotations

from typing import Final

ROUTER: Final = b"router"
BUS: Final = b"bus"
NO_CLIENT: Final = b"-"
CERTIFIED: Final = b"+certified"
GREETING: Final = b"+\r\n"
PREAMBLE_BYTES_MAX: Final = 256
_START: Final = b"\0felixresp "  # No request begins like this.


def make_mark(secret: str) -> bytes:
    return _START + secret.encode() + b" "


def make_preamble(
    secret: str, address: bytes, kind: bytes, here: bytes, last: bytes
) -> bytes:
    return make_mark(secret) + b" ".join((address, kind, here, last)) + b"\r\n"


def has_preamble(data: bytes) -> bool:
    return data.startswith(_START)
