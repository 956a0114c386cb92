"""What the user may do with a group, so that nobody is offered what is refused then."""

from __future__ import annotations

from collections.abc import Sequence

from felixresp.commands.command import narrow
from felixresp.commands.context import Context

_KEY, _GROUP = b"<key>", b"<group>"
# One request for each, as it would be sent.
_REQUESTS = {
    name: line.split()
    for name, line in (
        (b"read", b"XREADGROUP GROUP <group> c STREAMS <key> >"),
        (b"ack", b"XACK <key> <group> 1-1"),
        (b"pause", b"XGROUP PAUSE <key> <group>"),
        (b"redrive", b"XDLQ REDRIVE <key> <group> ALL"),
        (b"discard", b"XDLQ DISCARD <key> <group> ALL"),
        (b"config", b"XGROUP CONFIG SET <key> <group> name value"),
        (b"nack", b"XNACK <key> <group> FAIL IDS 1 1-1"),
    )
}


def allowed(ctx: Context, key: bytes, group: bytes) -> Sequence[bytes]:
    """The names of those that the user has the right to."""
    users = ctx.server.users
    user = users.effective_user(ctx.client)
    commands = users.catalog.commands
    found = []
    for name, words in _REQUESTS.items():
        request = [{_KEY: key, _GROUP: group}.get(word, word) for word in words]
        command = narrow(commands[request[0].lower()], request)
        if user is not None and user.check(command, request) is None:
            found.append(name)
    return found
