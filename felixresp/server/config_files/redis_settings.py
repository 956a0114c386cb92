"""How to treat settings that only Redis and Valkey have.

Most control how Redis stores or replicates data, and are ignored. Some protect the data
or restrict access. Operators rely on those, so the server refuses to start rather than
ignore them.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from felixresp.config import ALIASES

_WITHOUT_EFFECT = {
    "activedefrag", "activerehashing", "appenddirname", "appendfilename", "appendfsync",
    "appendonly", "availability-zone", "bind-source-addr", "daemonize", "dbfilename",
    "debug-context", "dual-channel-replication-enabled", "enable-debug-assert",
    "enable-module-command", "enable-protected-configs", "events-per-io-thread",
    "extended-redis-compatibility", "hz", "loadmodule", "loadmodule-ex",
    "log-timestamp-format", "lookahead", "maxmemory-clients",
    "min-replicas-max-lag", "min-slaves-max-lag", "mptcp", "pidfile",
    "prefetch-batch-max-size", "rdbchecksum", "rdbcompression", "save", "supervised",
    "tls-cluster", "tls-replication", "tls-session-cache-size",
    "tls-session-cache-timeout", "tls-session-caching", "use-exit-on-panic",
}  # fmt: skip
# Settings whose name starts with one of these words are ignored too.
_FAMILIES = {
    "active", "always", "aof", "array", "auto", "bf", "bgsave", "bio", "busy", "cf",
    "cluster", "commandlog", "crash", "disable", "dynamic", "glob", "hash", "hide",
    "hll", "ignore", "io", "jemalloc", "key", "latency", "lazyfree", "lfu", "list",
    "locale", "lua", "max", "maxmemory", "no", "oom", "proc", "propagation", "rdb",
    "rdma", "repl", "replica", "sanitize", "search", "server", "set", "shutdown",
    "slave", "slot", "slowlog", "socket", "stop", "syslog", "tcp", "tracking", "ts",
    "vset", "zset",
}  # fmt: skip
# On the command line these settings take several values. All others take one, except
# for the numbers of ``save``.
SEVERAL_WORDS = {
    "latency-tracking-info-percentiles", "loadmodule", "loadmodule-ex",
    "oom-score-adj-values", "rdma-bind", "rename-command", "replicaof",
    "sentinel", "shutdown-on-sigint", "shutdown-on-sigterm", "slaveof",
}  # fmt: skip
# Other values of appendfsync are weaker than our default, and are ignored.
_TRANSLATED = {
    ("appendfsync", "always"): ("durability", "always"),
    ("log-format", "legacy"): ("log-format", "text"),
    ("loglevel", "nothing"): ("loglevel", "warning"),
}
_NO_REPLICAS = (
    "felixresp copies nothing to or from other servers in Redis's way; delete the"
    " {source}, and see docs/operate/high-availability.md for several servers"
    " with the same data"
)
_EVICTION_POLICIES = (
    "allkeys-lfu", "allkeys-lrm", "allkeys-lru", "allkeys-random", "volatile-lfu",
    "volatile-lrm", "volatile-lru", "volatile-random", "volatile-ttl",
)  # fmt: skip
# By name: the harmless values, and why others are refused.
_REFUSED: Mapping[str, tuple[tuple[str, ...], str]] = {
    "cluster-enabled": (
        ("no",),
        "felixresp is no node of a Redis Cluster; delete the {source}, and give"
        " clients of one a redirect-port",
    ),
    "import-mode": (
        ("no",),
        "felixresp never suspends the expiry of keys; delete the {source}",
    ),
    "masterauth": (("",), _NO_REPLICAS),
    "masteruser": (("",), _NO_REPLICAS),
    "maxmemory-policy": (
        ("noeviction", *_EVICTION_POLICIES),
        "this is no policy of Redis; write noeviction",
    ),
    "min-replicas-to-write": (("0",), _NO_REPLICAS),
    "min-slaves-to-write": (("0",), _NO_REPLICAS),
    "primaryauth": (("",), _NO_REPLICAS),
    "primaryuser": (("",), _NO_REPLICAS),
    "rdma-port": (("0",), "felixresp does not listen for RDMA; delete the {source}"),
    "rename-command": (
        (),
        "felixresp renames no command; delete the {source}, and take the right to the"
        " command away from the users in an aclfile",
    ),
    "replicaof": (("no one", ""), _NO_REPLICAS),
    "sentinel": (
        (),
        "this is a file for redis-sentinel; clients of one can use sentinel-port",
    ),
    "slaveof": (("no one", ""), _NO_REPLICAS),
    "unixsocketgroup": (
        ("",),
        "the socket gets the group of the server's process; delete the {source}, and"
        " start the server in that group",
    ),
}
_TLS = "felixresp does not have it, and TLS may be weaker without; delete the {source}"
_SWITCHED_OFF = ("", "0", "no", "off")


def to_own_setting(name: str, value: str) -> tuple[str, str]:
    """Translate a Redis setting to our equivalent, if there is one."""
    if name in ALIASES:  # Up to Redis 6 a negative limit meant none.
        return ALIASES[name], "0" if re.fullmatch("-[0-9]+", value) else value
    return _TRANSLATED.get((name, value.lower()), (name, value))


def is_listed(name: str) -> bool:
    """Whether this Redis setting is listed here by its full name."""
    return name in _WITHOUT_EFFECT or name in _REFUSED or name in ALIASES


def is_known(name: str) -> bool:
    """Whether this is a Redis setting, by its full name or its first word."""
    return is_listed(name) or re.split("[-_]", name)[0] in _FAMILIES | {"tls"}


def warning(name: str, value: str) -> str:
    """What the operator must know about a setting that is ignored; mostly nothing."""
    if name != "maxmemory-policy" or value.lower() not in _EVICTION_POLICIES:
        return ""
    return (
        f"maxmemory-policy {value.lower()} has no effect: nothing is evicted, and"
        " writes are refused above maxmemory; let keys expire that may go, and write"
        " noeviction"
    )


def refusal(name: str, value: str) -> str:
    """Why the setting cannot be ignored, with advice that has a ``{source}``
    placeholder; empty if it can be."""
    if name not in _REFUSED:
        unsupported = name.startswith("tls-") and name not in _WITHOUT_EFFECT
        return _TLS if unsupported and value.lower() not in _SWITCHED_OFF else ""
    harmless, reason = _REFUSED[name]
    return "" if value.lower() in harmless else reason
