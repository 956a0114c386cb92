"""COMMAND INFO's tips and key spec notes.

Tips tell cluster clients which nodes to send a command to, how to merge the replies,
and whether the output is nondeterministic.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

# ruff: noqa: E501 (a row is one line)

_ALL_NODES, _ALL_SHARDS = "request_policy:all_nodes", "request_policy:all_shards"
_MULTI_SHARD, _SPECIAL = "request_policy:multi_shard", "response_policy:special"
_SUCCEEDED, _SUM = "response_policy:all_succeeded", "response_policy:agg_sum"
_VARIES, _ANY_ORDER = "nondeterministic_output", "nondeterministic_output_order"

# fmt: off
_ROWS: Sequence[tuple[Sequence[str], str]] = (
    # The tips, in Redis's order, and the commands that have them.
    ((_ALL_NODES, _SUCCEEDED), "acl|deluser acl|save acl|setuser client|setinfo client|setname config|resetstat config|rewrite config|set script|flush script|load slowlog|reset"),
    ((_ALL_NODES, _SUM), "latency|reset"),
    ((_ALL_NODES, _SUM, _VARIES), "slowlog|len"),
    ((_ALL_NODES, _VARIES), "slowlog|get"),
    ((_ALL_SHARDS, _ANY_ORDER), "keys"),
    ((_ALL_SHARDS, _SUCCEEDED), "flushall flushdb function|flush memory|purge ping"),
    ((_ALL_SHARDS, _SPECIAL, _VARIES), "randomkey"),
    ((_ALL_SHARDS, _SUM), "dbsize"),
    ((_ALL_SHARDS, "response_policy:agg_logical_and"), "script|exists"),
    ((_ALL_SHARDS, "response_policy:agg_min"), "wait waitaof"),
    ((_ALL_SHARDS, "response_policy:one_succeeded"), "script|kill"),
    ((_MULTI_SHARD,), "mget"),
    ((_MULTI_SHARD, _SUCCEEDED), "mset msetex"),
    ((_MULTI_SHARD, _SUM), "del exists touch unlink"),
    ((_VARIES,), "client|info client|list cluster|getkeysinslot cluster|info cluster|links cluster|nodes cluster|replicas cluster|shards cluster|slaves cluster|slots dump lastsave object|encoding object|freq object|idletime object|refcount pttl time ttl xadd xautoclaim xclaim xinfo|consumers xpending xtrim"),
    ((_VARIES, _ALL_NODES, _SPECIAL), "latency|doctor latency|graph latency|histogram latency|history latency|latest"),
    ((_VARIES, _ALL_SHARDS, _SPECIAL), "info memory|doctor memory|malloc-stats memory|stats"),
    ((_VARIES, "request_policy:special", _SPECIAL), "scan"),
    ((_ANY_ORDER,), "command command|docs command|info command|list function|list module|list"),
)
# fmt: on

TIPS: Mapping[bytes, Sequence[bytes]] = {
    name.encode(): [tip.encode() for tip in tips]
    for tips, names in _ROWS
    for name in names.split()
}

# Redis's explanations of these commands' key flags; tools display them verbatim.
NOTES: Mapping[bytes, bytes] = {
    b"bitfield": b"This command allows both access and modification of the key",
    b"eval": b"We cannot tell how the keys will be used so we assume the worst,"
    b" RW and UPDATE",
    b"eval_ro": b"We cannot tell how the keys will be used so we assume the worst,"
    b" RO and ACCESS",
    b"getex": b"RW and UPDATE because it changes the TTL",
    b"set": b"RW and ACCESS due to the optional `GET` argument",
    b"xadd": b"UPDATE instead of INSERT because of the optional trimming feature",
}
