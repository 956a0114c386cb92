"""Which requests involve several shards, and the plan for each.

A command that is not named here goes to the shard of its keys or of its database.
"""

from __future__ import annotations

from felixresp.commands.command import Command
from felixresp.router.fanout import keys, replies, reports
from felixresp.router.fanout.asking import (
    Plan,
    ask_all,
    ask_each,
    ask_one,
    merged,
    on_all,
    on_all_in_turn,
    on_any,
    outcome,
)
from felixresp.router.fanout.info import info
from felixresp.router.fanout.overview import overview
from felixresp.router.fanout.reading import read_streams
from felixresp.router.operation import Caller, Operation

_NO_BACKUP = (
    b"ERR each shard has a BACKUP of its own, at its port: use felixresp backup"
)
_NOT_IN_MULTI = b"ERR %b involves all shards, and is not allowed in a transaction"


def _change_users(client: Caller, request: list[bytes]) -> Operation:
    """Shard 0 passes the change on, and answers for all: see server/bus/."""
    return ask_one(client, 0, request)


def _change_settings(client: Caller, request: list[bytes]) -> Operation:
    """A password is a change of users. If shard 0 missed it, the next such change
    would bring the old one back everywhere."""
    if b"requirepass" not in map(bytes.lower, request[2::2]):
        return (yield from on_all(client, request))
    (first,) = yield from ask_each(client, {0: request})
    if replies.is_error(first.reply):
        return first.reply
    others = yield from ask_each(client, dict.fromkeys(client.shards.ids[1:], request))
    return outcome([first, *others])


def _kill_clients(client: Caller, request: list[bytes]) -> Operation:
    """A client has links to several shards, and counts once: they reply with IDs."""
    if len(request) == 3:
        return (yield from on_any(client, request))
    calls = yield from ask_all(client, request)
    if any(replies.is_error(call.reply) for call in calls):
        return outcome(calls)
    return b":%d\r\n" % len({id_ for c in calls for id_ in replies.items(c.reply)})


def probe(client: Caller, request: list[bytes]) -> Operation:
    """The node is ready when every shard answers, if only with NOAUTH."""
    calls = yield from ask_all(client, request)
    return max(calls, key=lambda call: call.failed).reply


def _backup(client: Caller, request: list[bytes]) -> Operation:
    if request[1].upper() in (b"START", b"READ"):
        return replies.error(_NO_BACKUP)
    return (yield from ask_one(client, client.home, request))


def _each(plan: Plan, names: bytes) -> dict[bytes, Plan]:
    return dict.fromkeys(names.split(), plan)


# Only for keys of several slots in database 0.
_SPLIT: dict[bytes, Plan] = {
    **_each(keys.delete, b"del unlink"),
    **_each(keys.count_keys, b"exists touch"),
    **_each(read_streams, b"xread xreadgroup"),
    b"mget": keys.mget,
}
_DATABASE: dict[bytes, Plan] = {
    b"dbsize": merged(replies.total),
    b"flushdb": on_all,
    b"keys": merged(replies.joined),
    b"randomkey": merged(keys.any_key),
    b"scan": keys.scan,
    b"xoverview": overview,
}
# A client of another database depends on its shard alone, and so asks only that one.
_IN_DATABASE_0: dict[bytes, Plan] = {
    **_DATABASE,
    **_each(on_all, b"save bgsave bgrewriteaof debug memory|purge slowlog|reset"),
    **_each(on_any, b"script|kill function|kill"),
    **_each(merged(replies.total), b"slowlog|len latency|reset"),
    **_each(merged(replies.lowest), b"wait lastsave"),
    **_each(merged(reports.lowest_of_each), b"waitaof script|exists"),
    **_each(reports.texts_by_shard, b"latency|doctor latency|graph memory|doctor"),
    b"client|list": reports.client_list,
    b"function|stats": merged(reports.running_function),
    b"info": info,
    b"latency|histogram": reports.latency_histogram,
    b"latency|history": merged(reports.latency_history),
    b"latency|latest": merged(reports.latest_latencies),
    b"memory|stats": reports.memory_stats,
    b"script|list": reports.script_list,
    b"slowlog|get": reports.slowlog,
}
# On one shard alone these would leave the shards different.
_CHANGES: dict[bytes, Plan] = {
    **_each(_change_users, b"acl|setuser acl|deluser acl|load"),
    **_each(on_all_in_turn, b"acl|save config|rewrite"),
    **_each(on_all, b"function|load function|delete function|flush function|restore"),
    b"config|set": _change_settings,
    b"flushall": on_all,
    b"backup": _backup,
}
_IN_ANY_DATABASE: dict[bytes, Plan] = {
    **_CHANGES,
    **_each(on_all, b"script|load script|flush config|resetstat"),
    **_each(on_all, b"client|pause client|unpause"),
    **_each(merged(reports.distinct), b"pubsub|channels pubsub|shardchannels"),
    **_each(merged(reports.subscriber_counts), b"pubsub|numsub pubsub|shardnumsub"),
    b"pubsub|numpat": merged(replies.total),
    b"client|unblock": merged(replies.highest),
    b"acl|log": reports.acl_log,
    b"client|kill": _kill_clients,
}

NAMES = frozenset((*_IN_DATABASE_0, *_IN_ANY_DATABASE))


def plan(client: Caller, command: Command, request: list[bytes]) -> Operation | None:
    """The operation for a command in NAMES, or for keys of several slots. None leaves
    the request to the router's own rules."""
    name = command.name
    found = _IN_ANY_DATABASE.get(name)
    if found is None and client.db == 0:
        found = _IN_DATABASE_0.get(name) or _SPLIT.get(name)
    return found and found(client, request)


def refusal_in_multi(db: int, command: Command, _request: list[bytes]) -> bytes | None:
    """The error for a command in NAMES that a transaction's shard cannot run alone."""
    name = command.name
    if name in _CHANGES or (db == 0 and name in _DATABASE):
        return _NOT_IN_MULTI % name.upper().replace(b"|", b" ")
    return None
