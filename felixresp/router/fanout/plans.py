"""Which requests involve several shards, and the plan for each.

A command that is not named here goes to the shard of its keys or of its database.
"""

from __future__ import annotations

from felixresp.commands.command import Command
from felixresp.commands.reports.xoverview.databases import DATABASES
from felixresp.commands.sharding.spread import covers_all_shards
from felixresp.router.fanout import all_streams, keys, replies, reports
from felixresp.router.fanout.asking import (
    Merge,
    Plan,
    ask_all,
    ask_answering,
    ask_each,
    ask_one,
    merge_calls,
    merged,
    on_all,
    on_all_in_turn,
    on_any,
    outcome,
    reported,
)
from felixresp.router.fanout.doctor import doctor
from felixresp.router.fanout.info import info
from felixresp.router.fanout.overview import overview
from felixresp.router.fanout.reading import read_streams
from felixresp.router.operation import Caller, Operation
from felixresp.shard_map import parse_shard

_BACKUP_STEPS = b"PREPARE", b"PAUSE", b"RESUME", b"READ"
_NO_BACKUP = (
    b"ERR each shard has a BACKUP of its own, at its port: use felixresp backup"
)


def _change_users(client: Caller, request: list[bytes]) -> Operation:
    """Send a change of users to shard 0, which passes it on to the other shards and
    answers for all."""
    return ask_one(client, 0, request)


def _change_settings(client: Caller, request: list[bytes]) -> Operation:
    """Run CONFIG SET on all shards, but a new requirepass on shard 0 first.

    Shard 0 passes its users on to the others. If it missed the password, the next
    change of users would bring the old one back everywhere.
    """
    if b"requirepass" not in map(bytes.lower, request[2::2]):
        return (yield from on_all(client, request))

    (first,) = yield from ask_each(client, {0: request})
    if replies.is_error(first.reply):
        return first.reply
    others = yield from ask_each(client, dict.fromkeys(client.shards.ids[1:], request))
    return outcome([first, *others])


def _kill_clients(client: Caller, request: list[bytes]) -> Operation:
    """Run CLIENT KILL on all shards. They reply with the IDs of the killed clients, so
    that one with links to several shards counts once."""
    if len(request) == 3:
        return (yield from on_any(client, request))
    calls = yield from ask_all(client, request)
    if any(replies.is_error(call.reply) for call in calls):
        return outcome(calls)
    return b":%d\r\n" % len({id_ for c in calls for id_ in replies.items(c.reply)})


def _load_script(client: Caller, request: list[bytes]) -> Operation:
    """Run SCRIPT LOAD on the shards that are up. One that misses it says NOSCRIPT
    later, and clients then load the script again."""
    needed = [client.home] if client.db else []
    return outcome((yield from ask_answering(client, request, needed)))


def _wait(merge: Merge) -> Plan:
    """The plan for WAIT or WAITAOF. A shard that is down is waited for only if the
    client has used it, since no other has writes of the client."""

    def plan(client: Caller, request: list[bytes]) -> Operation:
        used = [id_ for id_ in client.shards.ids if client.has_used(id_)]
        calls = yield from ask_answering(client, request, used)
        return merge_calls(client, calls, merge)

    return plan


def probe(client: Caller, request: list[bytes]) -> Operation:
    """Answer the readiness probe: the node is ready when every shard answers, if only
    with NOAUTH."""
    calls = yield from ask_all(client, request)
    return max(calls, key=lambda call: call.failed).reply


def _backup(client: Caller, request: list[bytes]) -> Operation:
    """Run BACKUP. Each step goes to the shard that the client has named last."""
    word, shard = request[1].upper(), client.home
    if word == b"SHARDS":
        calls = yield from ask_answering(client, request)
        return calls[0].reply

    if (named := parse_shard(word)) and named[0] in client.shards.ids:
        shard = client.notes["backup"] = named[0]
    elif word in _BACKUP_STEPS and isinstance(noted := client.notes.get("backup"), int):
        shard = noted
    elif word in (b"START", *_BACKUP_STEPS):
        return replies.error(_NO_BACKUP)
    return (yield from ask_one(client, shard, request))


def _each(plan: Plan, names: bytes) -> dict[bytes, Plan]:
    return dict.fromkeys(names.split(), plan)


# Plans that split a request whose keys lie in several slots of database 0.
_SPLIT: dict[bytes, Plan] = {
    **_each(keys.delete, b"del unlink"),
    **_each(keys.count_keys, b"exists touch"),
    **_each(read_streams, b"xread xreadgroup"),
    b"mget": keys.mget,
}
# Plans for the commands that concern all shards (spread.FOR_ALL_SHARDS).
PLANS: dict[bytes, Plan] = {
    **_each(on_all, b"flushdb flushall save bgsave bgrewriteaof debug memory|purge"),
    **_each(on_all, b"function|load function|delete function|flush function|restore"),
    **_each(on_all, b"script|flush slowlog|reset config|resetstat"),
    **_each(on_all, b"client|pause client|unpause"),
    **_each(on_all_in_turn, b"acl|save config|rewrite"),
    **_each(on_any, b"script|kill function|kill"),
    **_each(_change_users, b"acl|setuser acl|deluser acl|load"),
    **_each(merged(replies.total), b"dbsize latency|reset"),
    **_each(reported(replies.total), b"slowlog|len pubsub|numpat"),
    **_each(reported(reports.distinct), b"pubsub|channels pubsub|shardchannels"),
    **_each(reported(reports.subscriber_counts), b"pubsub|numsub pubsub|shardnumsub"),
    **_each(reports.texts_by_shard, b"latency|doctor latency|graph memory|doctor"),
    **_each(all_streams.report, b"xcron|overview xtasks xworkers|get xworkers|list"),
    b"acl|log": reports.acl_log,
    b"backup": _backup,
    b"client|kill": _kill_clients,
    b"client|list": reports.client_list,
    b"client|unblock": reported(replies.highest),
    b"config|set": _change_settings,
    b"function|stats": merged(reports.running_function),
    b"info": info,
    b"keys": merged(replies.joined),
    b"lastsave": merged(replies.lowest),
    b"latency|histogram": reports.latency_histogram,
    b"latency|history": reported(reports.latency_history),
    b"latency|latest": reported(reports.latest_latencies),
    b"memory|stats": reports.memory_stats,
    b"randomkey": merged(keys.any_key),
    b"scan": keys.scan,
    b"script|exists": reported(reports.lowest_of_each),
    b"script|list": reports.script_list,
    b"script|load": _load_script,
    b"slowlog|get": reports.slowlog,
    b"wait": _wait(replies.lowest),
    b"waitaof": _wait(reports.lowest_of_each),
    b"xdoctor": doctor,
    b"xfind": all_streams.find,
    b"xoverview": overview,
}


def plan(client: Caller, command: Command, request: list[bytes]) -> Operation | None:
    """The operation for a command for all shards, or for keys of several slots. None
    leaves the request to the router's own rules."""
    name = command.name
    if name == b"xoverview" and len(request) > 1 and request[1].upper() == DATABASES:
        return all_streams.report(client, request)  # From any database.
    if covers_all_shards(client.db, name):
        return PLANS[name](client, request)
    return _SPLIT[name](client, request) if name in _SPLIT else None
