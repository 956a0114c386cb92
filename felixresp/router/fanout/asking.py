"""Ask several shards at once, and say what went wrong at which of them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Mapping, Sequence

from felixresp.router.fanout.replies import error, is_error, text
from felixresp.router.operation import FAILS_FAST, Call, Caller, Operation, all_of
from felixresp.shard_map import name_shards

type Steps[T] = Generator[Sequence[Call], None, T]
Plan = Callable[[Caller, list[bytes]], Operation]
Merge = Callable[[Sequence[bytes]], bytes]


def ask_each(client: Caller, requests: Mapping[int, list[bytes]]) -> Steps[list[Call]]:
    calls = [client.ask(shard, request) for shard, request in requests.items()]
    yield from all_of(calls)
    return calls


def ask_one(client: Caller, shard: int, request: list[bytes]) -> Operation:
    (call,) = yield from ask_each(client, {shard: request})
    return call.reply


def ask_all(client: Caller, request: list[bytes]) -> Steps[list[Call]]:
    """Ask all shards, and return their calls in the order of their IDs."""
    return ask_each(client, dict.fromkeys(client.shards.ids, request))


def ask_answering(
    client: Caller,
    request: list[bytes] | Callable[[int], list[bytes]],
    needed: Collection[int] = (),
) -> Steps[list[Call]]:
    """Ask all shards, and return the calls of those that are up or ``needed``.

    If no shard answers, wait for all. ``request`` may be a function that gives each
    shard its own request.
    """
    ids = client.shards.ids
    asked = [id_ for id_ in ids if id_ in needed or not _is_skipped(client, id_)] or ids
    calls = [
        client.ask(id_, request(id_) if callable(request) else request) for id_ in asked
    ]

    # Give every shard one tick to answer: one that was down may be back.
    tick = client.tick(calls)
    while not tick.done and (pending := [call for call in calls if not call.done]):
        yield (*pending, tick)

    # Then wait on, unless some shard has answered and only those that are down, and not
    # needed, are left.
    while pending := [call for call in calls if not call.done]:
        is_answered = any(call.done and not call.failed for call in calls)
        if is_answered and all(
            client.is_down(call.shard) and call.shard not in needed for call in pending
        ):
            break
        yield (*pending, client.tick(pending))

    for call in pending:
        client.abandon(call)
    usable = [c for c in calls if c.done and (c.shard in needed or not c.failed)]
    return usable or calls


def _is_skipped(client: Caller, shard: int) -> bool:
    return client.is_behind(shard) or is_left_out(client, shard)


def is_left_out(client: Caller, shard: int) -> bool:
    """Whether the shard is down, and the client has agreed to do without it."""
    return FAILS_FAST in client.notes and client.is_down(shard)


def first_error(client: Caller, calls: Sequence[Call]) -> bytes | None:
    """The reply for the client if any call went wrong; otherwise None.

    If a link broke, the client is closed, as for a request to one shard: clients retry
    after a disconnect, but not after an error. It is also closed if a split has moved a
    key meanwhile, since a plain client cannot follow a MOVED.
    """
    if any((c.failed and c.sent) or c.reply.startswith(b"-MOVED ") for c in calls):
        client.close()
        return b""
    return next((call.reply for call in calls if is_error(call.reply)), None)


def merged(merge: Merge) -> Plan:
    """The plan that asks all shards, and needs all of their replies."""

    def plan(client: Caller, request: list[bytes]) -> Operation:
        return merge_calls(client, (yield from ask_all(client, request)), merge)

    return plan


def reported(merge: Merge) -> Plan:
    """The plan for a report, which leaves out the shards that are down."""

    def plan(client: Caller, request: list[bytes]) -> Operation:
        calls = yield from ask_answering(client, request)
        return merge_calls(client, calls, merge)

    return plan


def merge_calls(client: Caller, calls: Sequence[Call], merge: Merge) -> bytes:
    refusal = first_error(client, calls)
    return merge([call.reply for call in calls]) if refusal is None else refusal


def on_any(client: Caller, request: list[bytes]) -> Operation:
    """Ask all shards for something that only some can do, such as SCRIPT KILL. Prefer a
    success, then an error other than that there is nothing to kill."""
    calls = yield from ask_all(client, request)
    ranked = sorted(calls, key=lambda call: (is_error(call.reply), _is_idle(call)))
    return ranked[0].reply


def _is_idle(call: Call) -> bool:
    return call.reply.startswith((b"-NOTBUSY", b"-ERR No such client"))


def on_all(client: Caller, request: list[bytes]) -> Operation:
    """Make a change on all shards."""
    return outcome((yield from ask_all(client, request)))


def on_all_in_turn(client: Caller, request: list[bytes]) -> Operation:
    """Make a change on one shard after the other, because it writes a file that the
    shards of a node share."""
    calls: list[Call] = []
    for shard in client.shards.ids:
        calls += yield from ask_each(client, {shard: request})
    return outcome(calls)


def outcome(calls: Sequence[Call]) -> bytes:
    """The first shard's reply, or an error that names the shards that missed a change
    which others made."""
    missed = [call for call in calls if is_error(call.reply)]
    if not missed:
        return calls[0].reply
    if len(missed) == len(calls) and not any(c.failed and c.sent for c in calls):
        return missed[0].reply
    return error(
        b"ERR not confirmed by %b, but by all others: %b"
        % (name_shards([call.shard for call in missed]), text(missed[0].reply))
    )
