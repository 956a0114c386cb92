"""INFO over all shards. Counts are added up, unless a rule here says otherwise.

Clients send INFO when they connect, so it does not fail while a shard is down:
``shards_missing`` then says how many are left out.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence

from felixresp.router.fanout import replies
from felixresp.router.fanout.asking import ask_answering
from felixresp.router.operation import Caller, Operation
from felixresp.server.info.sections import human_bytes

_LOWEST = re.compile(r"uptime_in_.*|servers_standing_by|rdb_last_save_time")
_HIGHEST = re.compile(
    r".*(_max|_recent_max_.*|_in_progress|_time_sec|_perc|_ratio|_enabled)"
    r"|total_system_memory|number_of_.*|instantaneous_eventloop_duration_usec"
    r"|avg_ttl|p\d.*"
)
_FIRST = re.compile(r"master_.*|second_repl_offset")
# Each shard reaches its limits of CPU and connections by itself, and each node its
# limit of memory. A sum would hide that, so these fields are also listed one by one.
_BY_SHARD = (
    "eventloop_duration_sum",
    "connected_clients",
    "blocked_clients",
    "maxclients",
)
_BY_NODE = (
    "used_memory",
    "cached_nodes_bytes",
    "total_system_memory",
    "container_memory_ratio",
)
_NUMBER = re.compile(r"-?\d+(\.(\d+))?%?")

_Section = dict[str, str]


def info(client: Caller, request: list[bytes]) -> Operation:
    calls = yield from ask_answering(client, request)
    found = [call for call in calls if not replies.is_error(call.reply)]
    if not found:
        return min(calls, key=lambda call: call.failed).reply
    texts = [replies.text(call.reply).decode("latin-1") for call in found]
    nodes = {call.shard: _node_of(client, call.shard) for call in found}
    merged = merge_info(texts, len(client.shards.ids), nodes)
    return replies.verbatim(merged.encode("latin-1"), client.resp)


def _node_of(client: Caller, shard_id: int) -> str:
    """Return the host of the shard's primary. A shard in a directory has no host."""
    shard = client.shards.map.by_id.get(shard_id)
    return (shard.processes[0].host if shard and shard.processes else "") or "localhost"


def merge_info(
    texts: Sequence[str], shards: int, nodes: Mapping[int, str] | None = None
) -> str:
    """``nodes`` has the node of each shard that answered, in the order of ``texts``."""
    sections: dict[str, dict[str, list[str]]] = {}
    section: dict[str, list[str]] = {}
    for text in texts:
        for line in filter(None, text.split("\r\n")):
            if line.startswith("# "):
                section = sections.setdefault(line[2:], {})
            else:
                name, _, value = line.partition(":")
                section.setdefault(name, []).append(value)

    parts = []
    for title, values in sections.items():
        fields = _merge_section(title, values)
        if nodes:
            fields.update(_by_shard_and_node(values, nodes))
        if title == "Server":
            fields |= {
                "shards": f"{shards}",
                "shards_missing": f"{shards - len(texts)}",
            }
        lines = "".join(f"{name}:{value}\r\n" for name, value in fields.items())
        parts.append(f"# {title}\r\n{lines}")
    return "\r\n".join(parts)


def _by_shard_and_node(
    values: Mapping[str, Sequence[str]], nodes: Mapping[int, str]
) -> Iterator[tuple[str, str]]:
    """Yield fields such as ``maxclients_by_shard``, with the value ``0=100,1=100``."""
    owners_of = (
        (_BY_SHARD, "shard", list(map(str, nodes))),
        (_BY_NODE, "node", list(nodes.values())),
    )
    for names, kind, owners in owners_of:
        for name in names:
            # A field that some shard lacks cannot be matched with its owners.
            if len(each := values.get(name, ())) == len(owners):
                pairs = zip(owners, each, strict=True)
                yield f"{name}_by_{kind}", _merge_by_owner(name, list(pairs))


def _merge_by_owner(name: str, pairs: Sequence[tuple[str, str]]) -> str:
    owned: dict[str, list[str]] = {}
    for owner, value in pairs:
        owned.setdefault(owner, []).append(value)
    return ",".join(f"{one}={_merge_values(name, each)}" for one, each in owned.items())


def _merge_section(title: str, values: dict[str, list[str]]) -> _Section:
    fields: _Section = {}
    for name, each in values.items():
        if _FIRST.fullmatch(name) or (title == "Server" and "uptime" not in name):
            fields[name] = each[0]
        elif name == "commits_within_usec":
            fields[name] = _merge_histograms(each)
        elif "=" in each[0]:
            fields[name] = _merge_lists(each)
        else:
            fields[name] = _merge_values(name, each)

    for name in fields:
        if name.endswith("_human"):
            fields[name] = human_bytes(int(fields[name.removesuffix("_human")]))
    return fields


def _merge_values(name: str, values: Sequence[str]) -> str:
    number = _NUMBER.fullmatch(values[0])
    if number is None:
        return "err" if "err" in values else values[0]
    if _LOWEST.fullmatch(name):
        return min(values, key=float)
    if _HIGHEST.fullmatch(name):
        return max(values, key=lambda value: float(value.removesuffix("%")))
    if number[2]:
        return f"{sum(map(float, values)):.{len(number[2])}f}"
    return str(sum(map(int, values)))


def _pairs(value: str) -> list[list[str]]:
    return [pair.split("=") for pair in value.split(",") if pair]


def _merge_lists(values: Sequence[str]) -> str:
    """Merge values such as ``calls=2,usec=9``."""
    named: dict[str, list[str]] = {}
    for value in values:
        for name, number in _pairs(value):
            named.setdefault(name, []).append(number)
    fields = {name: _merge_values(name, each) for name, each in named.items()}
    if "usec_per_call" in fields:
        mean = int(fields["usec"]) / max(int(fields["calls"]), 1)
        fields["usec_per_call"] = f"{mean:.2f}"
    return ",".join(f"{name}={value}" for name, value in fields.items())


def _merge_histograms(values: Sequence[str]) -> str:
    added = replies.add_histograms(
        [(int(bound), int(count)) for bound, count in _pairs(value)] for value in values
    )
    return ",".join(f"{bound}={count}" for bound, count in added)
