"""What a server tells, as metrics for Prometheus.

However many streams there are, only the worst have series of their own, and those that
somebody named. Names follow Prometheus's rules: base units, and ``_total`` behind those
of counters.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from prometheus_client import CollectorRegistry
from prometheus_client.exposition import choose_encoder
from prometheus_client.metrics_core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)
from prometheus_client.registry import Collector

from felixresp.client.overview import Group, Overview, Stream, read_overview

WORST = 20  # So many streams have series of their own.
NAMED_MAX = 200  # So many of those that were named have them, too.
_GROUPS_MAX = 500
_NAME_MAX = 200  # A longer name of a stream or group is cut there.
_COMMIT_BOUNDS_US = [1 << place for place in range(6, 24)]  # Up to 8 s.

# A name, a field of what was told, what one of it counts, and what it says.
_Figure = tuple[str, str, float, str]
_GAUGES: Sequence[_Figure] = (
    ("uptime_seconds", "uptime_in_seconds", 1, "Uptime of the server."),
    ("connected_clients", "connected_clients", 1, "Connected clients."),
    ("blocked_clients", "blocked_clients", 1, "Clients in a blocking read."),
    ("max_clients", "maxclients", 1, "Limit on connected clients."),
    ("memory_bytes", "used_memory", 1, "Memory of the server's process."),
    ("system_memory_bytes", "total_system_memory", 1, "Memory of the machine."),
    ("cache_bytes", "cached_nodes_bytes", 1, "Size of the evictable entry cache."),
    ("journal_bytes", "aof_current_size", 1, "Journal since the last checkpoint."),
    ("standby_servers", "servers_standing_by", 1, "Standbys available for failover."),
)
_COUNTERS: Sequence[_Figure] = (
    ("connections", "total_connections_received", 1, "Connections accepted."),
    ("refused_connections", "rejected_connections", 1, "Refused by maxclients."),
    ("commands", "total_commands_processed", 1, "Commands processed."),
    ("received_bytes", "total_net_input_bytes", 1, "Bytes read from clients."),
    ("sent_bytes", "total_net_output_bytes", 1, "Bytes sent to clients."),
    ("busy_seconds", "eventloop_duration_sum", 1e-6, "Busy time of the event loop."),
    ("retried_entries", "entries_retried", 1, "Entries redelivered."),
    ("lapsed_claims", "claims_lapsed", 1, "Claims that expired."),
    (
        "lapsed_claims_while_connected",
        "lapsed_while_connected",
        1,
        "Expired claims of connected workers: the visibility timeout is too short.",
    ),
    ("skipped_entries", "entries_skipped", 1, "Entries that were deleted unfinished."),
    ("unreadable_entries", "unreadable_entries", 1, "Entries lost on a damaged disk."),
)
# Of these, fields of INFO are the values of a label.
_DEATHS = {
    "attempts": "entries_dead_by_attempts",
    "consumer": "entries_dead_by_consumer",
}
_BLOCKED = {
    "max-in-flight": "polls_capped",
    "max-acked-ahead-ranges": "polls_blocked_by_acked_ahead",
    "max-dead-letters": "polls_blocked_by_dead_letters",
}
_GROUP_FIGURES: Sequence[_Figure] = (
    ("waiting_entries", "waiting", 1, "Entries that wait for a worker."),
    ("claimed_entries", "in_work", 1, "Entries in progress."),
    ("delayed_entries", "delayed", 1, "Entries in backoff before a retry."),
    ("dead_letters", "dead_letters", 1, "Entries in the dead-letter queue."),
    ("consumers", "workers", 1, "Consumers in the group."),
    ("oldest_entry_age_seconds", "oldest", 1e-3, "Age of the oldest unfinished entry."),
    ("last_poll_timestamp_seconds", "last_poll", 1e-3, "Time of the last poll."),
)


def questions(match: str = "") -> Sequence[Sequence[str]]:
    """The commands whose replies exposition() wants. ``match`` is a pattern for streams
    that have series of their own, however well they are."""
    asked = (("INFO",), ("XOVERVIEW", "COUNT", str(WORST)))
    if not match:
        return asked
    return (*asked, ("XOVERVIEW", "MATCH", match, "COUNT", str(NAMED_MAX)))


def exposition(replies: Sequence[Any], accept: str = "") -> tuple[bytes, str]:
    """The metrics as text, and its content type, for a scrape with this Accept header.
    Without replies, the server is away."""
    registry = CollectorRegistry()
    registry.register(_Told(replies))
    encode, content_type = choose_encoder(accept)
    return encode(registry), content_type


class _Told(Collector):
    def __init__(self, replies: Sequence[Any]) -> None:
        self._replies = replies

    def collect(self) -> Iterator[Metric]:
        yield _gauge("up", "Whether the server is reachable.", int(bool(self._replies)))
        if self._replies:
            info, *overviews = self._replies
            yield from _of_server(_fields(info))
            yield from _of_queues([read_overview(each) for each in overviews])


def _fields(info: bytes) -> Mapping[str, str]:
    lines = info.decode("utf-8", "replace").splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


def _of_server(info: Mapping[str, str]) -> Iterator[Metric]:
    """What an older server does not tell is left out."""
    version = GaugeMetricFamily(
        "felixresp_build_info", "The server's version.", labels=["version"]
    )
    version.add_metric([info.get("felixresp_version", "")], 1)
    yield version
    takes_data = info.get("aof_last_write_status") == "ok"
    yield _gauge(
        "writable", "Whether writes are accepted: 0 on a full disk.", int(takes_data)
    )
    for name, field, unit, says in _GAUGES:
        if field in info:
            yield _gauge(name, says, int(info[field]) * unit)
    for name, field, unit, says in _COUNTERS:
        if field in info:
            value = int(info[field]) * unit
            yield CounterMetricFamily(f"felixresp_{name}", says, value=value)
    yield _by_label(
        "dead_entries", "Entries dead-lettered, by cause.", "cause", _DEATHS, info
    )
    says = "Polls that a limit cut short, by setting."
    yield _by_label("blocked_polls", says, "setting", _BLOCKED, info)
    if "commits" in info:
        yield _commits(info)


def _by_label(
    name: str, says: str, label: str, fields: Mapping[str, str], info: Mapping[str, str]
) -> Metric:
    counter = CounterMetricFamily(f"felixresp_{name}", says, labels=[label])
    for value, field in fields.items():
        if field in info:
            counter.add_metric([value], int(info[field]))
    return counter


def _commits(info: Mapping[str, str]) -> Metric:
    """INFO names only the bounds where more commits are."""
    told = [each.split("=") for each in info["commits_within_usec"].split(",") if each]
    within = {int(bound_us): int(count) for bound_us, count in told}
    buckets = []
    for bound_us in _COMMIT_BOUNDS_US:
        count = max((within[known] for known in within if known <= bound_us), default=0)
        buckets.append((str(bound_us / 1e6), count))
    buckets.append(("+Inf", int(info["commits"])))
    return HistogramMetricFamily(
        "felixresp_commit_duration_seconds",
        "Time to make a commit durable.",
        buckets=buckets,
        sum_value=int(info["commits_usec"]) / 1e6,
    )


def _of_queues(overviews: Sequence[Overview]) -> Iterator[Metric]:
    if not overviews:
        return
    every = overviews[0]
    states = GaugeMetricFamily(
        "felixresp_streams",
        "Streams, by the state of their worst group.",
        labels=["state"],
    )
    for state, count in every.states.items():
        if state not in {"look", "dead"}:
            states.add_metric([state], count)
    yield states
    yield _gauge("streams_to_look_at", "Streams needing attention.", every.to_look_at)
    yield _gauge("waiting_entries", "Entries that wait for a worker.", every.waiting)
    yield _gauge("claimed_entries", "Entries in progress.", every.in_work)
    yield _gauge("dead_letters", "Entries in dead-letter queues.", every.dead_letters)
    says = "Age of the oldest unfinished entry."
    yield _gauge("oldest_entry_age_seconds", says, every.oldest / 1000)
    says = "Enqueue rate over the last minute."
    yield _gauge("added_entries_per_second", says, every.added_rate)
    says = "Acknowledgement rate over the last minute."
    yield _gauge("finished_entries_per_second", says, every.finished_rate)

    streams = {_shown(each.key): each for told in overviews for each in told.rows}
    says = "Streams that have no series of their own."
    yield _gauge("unlisted_streams", says, max(every.streams - len(streams), 0))
    yield from _of_streams(streams)
    yield from _of_groups(_groups(streams))


def _of_streams(streams: Mapping[str, Stream]) -> Iterator[Metric]:
    length = GaugeMetricFamily(
        "felixresp_stream_entries", "Entries in the stream.", labels=["stream"]
    )
    added = CounterMetricFamily(
        "felixresp_stream_added_entries", "Entries enqueued.", labels=["stream"]
    )
    for name, stream in streams.items():
        length.add_metric([name], stream.length)
        added.add_metric([name], stream.added)
    yield from (length, added)


def _groups(streams: Mapping[str, Stream]) -> Mapping[tuple[str, str], Group]:
    groups = {
        (name, _shown(group.name)): group
        for name, stream in streams.items()
        for group in stream.groups
    }
    return dict(list(groups.items())[:_GROUPS_MAX])


def _of_groups(groups: Mapping[tuple[str, str], Group]) -> Iterable[Metric]:
    labels = ["stream", "group"]
    state = GaugeMetricFamily(
        "felixresp_group_state",
        "1 for the group's current state.",
        labels=[*labels, "state"],
    )
    finished = CounterMetricFamily(
        "felixresp_group_finished_entries", "Entries acknowledged.", labels=labels
    )
    for names, group in groups.items():
        state.add_metric([*names, group.state], 1)
        finished.add_metric(names, group.finished)
    yield from (state, finished)
    for name, field, unit, says in _GROUP_FIGURES:
        figure = GaugeMetricFamily(f"felixresp_group_{name}", says, labels=labels)
        for names, group in groups.items():
            figure.add_metric(names, getattr(group, field) * unit)
        yield figure


def _gauge(name: str, says: str, value: float) -> Metric:
    return GaugeMetricFamily(f"felixresp_{name}", says, value=value)


def _shown(name: bytes) -> str:
    """Names are any bytes, and may be long; labels are text."""
    return name[:_NAME_MAX].decode("utf-8", "backslashreplace")
