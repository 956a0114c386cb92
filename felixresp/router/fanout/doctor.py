"""XDOCTOR over the shards that are up: the router runs the report's requests."""

from __future__ import annotations

from felixresp.commands.error_texts import CommandError
from felixresp.commands.reports.xdoctor.report import report
from felixresp.protocol.encoder import encode
from felixresp.router.fanout import replies
from felixresp.router.fanout.asking import ask_one, first_error
from felixresp.router.fanout.overview import overview
from felixresp.router.operation import Caller, Operation


def doctor(client: Caller, request: list[bytes]) -> Operation:
    """Run XDOCTOR. The permission is checked last, when it is known which shards are
    down, so that the check does not wait for one of them."""
    reply = yield from _report(client, request[1:])
    if not reply:
        return reply

    up = (id_ for id_ in client.shards.ids if not client.is_down(id_))
    call = client.ask_permission(next(up, client.home), request)
    yield (call,)
    refusal = first_error(client, [call])
    return reply if refusal is None else refusal


def _report(client: Caller, names: list[bytes]) -> Operation:
    """Run the report's requests, and return its reply; empty if the client had to be
    closed."""
    requests = report(names)
    try:
        request = next(requests)
        while reply := (yield from _run(client, request)):
            request = requests.send(reply)
    except StopIteration as end:
        return encode(end.value, client.resp)
    except CommandError as error:
        return replies.error(error.text)
    return b""


def _run(client: Caller, request: list[bytes]) -> Operation:
    if request[0] == b"XOVERVIEW":
        return overview(client, request, is_partial=True)
    return ask_one(client, client.shards.of_key(request[1]), request)
