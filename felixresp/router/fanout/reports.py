"""Merges of the smaller reports: clients, logs, latencies, channels and scripts."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Map
from felixresp.router.fanout import replies
from felixresp.router.fanout.asking import (
    ask_all,
    first_error,
    merged,
    on_all,
    reported,
)
from felixresp.router.fanout.replies import array, by_name, fields, integer, items, text
from felixresp.router.operation import Caller, Operation

_LOG_COUNT = 10
_CLIENT = re.compile(rb"id=(\d+) .*? idle=(\d+) flags=(\S+) ")


def client_list(client: Caller, request: list[bytes]) -> Operation:
    """Run CLIENT LIST. A client has a link to each shard that it uses: show one that
    has a state, such as blocked or subscribed, or else the least idle."""

    def merge(found: Sequence[bytes]) -> bytes:
        best: dict[int, tuple[tuple[bool, int], bytes]] = {}
        for line in b"".join(map(text, found)).splitlines(keepends=True):
            match = _CLIENT.match(line)
            assert match is not None
            id_, rank = int(match[1]), (not match[3].strip(b"NUeT"), int(match[2]))
            if id_ not in best or rank < best[id_][0]:
                best[id_] = rank, line
        lines = b"".join(line for _, line in best.values())
        return replies.verbatim(lines, client.resp)

    return reported(merge)(client, request)


def _newest(
    client: Caller, request: list[bytes], time_of: Callable[[bytes], int]
) -> Operation:
    def merge(found: Sequence[bytes]) -> bytes:
        count = int(request[2]) if len(request) > 2 else _LOG_COUNT
        entries = sorted(items(replies.joined(found)), key=time_of, reverse=True)
        return array(entries if count < 0 else entries[:count])

    return reported(merge)(client, request)


def slowlog(client: Caller, request: list[bytes]) -> Operation:
    return _newest(client, request, lambda entry: integer(items(entry)[1]))


def acl_log(client: Caller, request: list[bytes]) -> Operation:
    if request[-1].upper() == b"RESET":
        return on_all(client, request)
    return _newest(
        client, request, lambda entry: integer(fields(entry)[b"timestamp-last-updated"])
    )


def latest_latencies(found: Sequence[bytes]) -> bytes:
    events: dict[bytes, list[list[bytes]]] = {}
    for event in map(items, items(replies.joined(found))):
        events.setdefault(event[0], []).append(event)
    rows = []
    for each in events.values():
        latest = max(each, key=lambda event: integer(event[1]))
        rows.append(array([*latest[:3], replies.highest([event[3] for event in each])]))
    return array(rows)


def latency_history(found: Sequence[bytes]) -> bytes:
    samples = items(replies.joined(found))
    return array(sorted(samples, key=lambda sample: integer(items(sample)[0])))


def latency_histogram(client: Caller, request: list[bytes]) -> Operation:
    def add(found: Sequence[bytes]) -> bytes:
        values = by_name(found)
        buckets = replies.add_histograms(
            [(int(bound), integer(count)) for bound, count in fields(each).items()]
            for each in values[b"histogram_usec"]
        )
        calls = sum(map(integer, values[b"calls"]))
        pairs = (b"calls", calls), (b"histogram_usec", Map(buckets))
        return encode(Map(pairs), client.resp)

    def merge(found: Sequence[bytes]) -> bytes:
        commands = {name: add(each) for name, each in by_name(found).items()}
        return replies.map_of(commands, client.resp)

    return reported(merge)(client, request)


def memory_stats(client: Caller, request: list[bytes]) -> Operation:
    """Run MEMORY STATS. Sizes are added; of ratios and means the highest is shown."""

    def add(name: bytes, values: Sequence[bytes]) -> bytes:
        if values[0].startswith((b"*", b"%")):
            return merge(values)
        is_size = values[0].startswith(b":") and b"-per-" not in name
        return replies.total(values) if is_size else replies.highest(values)

    def merge(found: Sequence[bytes]) -> bytes:
        values = {name: add(name, each) for name, each in by_name(found).items()}
        return replies.map_of(values, client.resp)

    return reported(merge)(client, request)


def texts_by_shard(client: Caller, request: list[bytes]) -> Operation:
    """Join reports that are text for people, each under the heading of its shard."""
    calls = yield from ask_all(client, request)
    if all(replies.is_error(call.reply) for call in calls):
        return first_error(client, calls) or b""
    parts = [b"shard %d:\n%b\n" % (c.shard, text(c.reply).rstrip()) for c in calls]
    return replies.verbatim(b"\n".join(parts), client.resp)


def distinct(found: Sequence[bytes]) -> bytes:
    return array(list(dict.fromkeys(items(replies.joined(found)))))


def subscriber_counts(found: Sequence[bytes]) -> bytes:
    rows = list(zip(*map(items, found), strict=True))
    counts = []
    for names, numbers in zip(rows[::2], rows[1::2], strict=True):
        counts += [names[0], replies.total(numbers)]
    return array(counts)


def lowest_of_each(found: Sequence[bytes]) -> bytes:
    return array(
        [replies.lowest(each) for each in zip(*map(items, found), strict=True)]
    )


def script_list(client: Caller, request: list[bytes]) -> Operation:
    """Run SCRIPT LIST. The merged page ends at the lowest of the shards' last scripts,
    so that the next page skips none."""

    def merge(found: Sequence[bytes]) -> bytes:
        pages = [page for page in map(fields, found) if page]
        last = min(map(max, pages), default=b"")
        scripts = sorted(each for page in pages for each in page.items())
        return replies.map_of({k: v for k, v in scripts if k <= last}, client.resp)

    return merged(merge)(client, request)


def running_function(found: Sequence[bytes]) -> bytes:
    return min(found, key=lambda each: replies.is_null(fields(each)[b"running_script"]))
