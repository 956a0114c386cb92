"""What settings mean here that only Redis and Valkey have.

Most say how Redis stores or copies its data, and mean nothing. Some guard the data, or
who may reach it: whoever wrote them counts on that, so a server that would ignore them
does not start.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

_WITHOUT_EFFECT = {
    "activedefrag", "activerehashing", "appenddirname", "appendfilename", "appendfsync",
    "appendonly", "availability-zone", "bind-source-addr", "daemonize", "dbfilename",
    "debug-context", "dual-channel-replication-enabled", "enable-debug-assert",
    "enable-module-command", "enable-protected-configs", "events-per-io-thread",
    "extended-redis-compatibility", "hz", "loadmodule", "loadmodule-ex",
    "log-timestamp-format", "lookahead", "maxmemory", "maxmemory-clients",
    "min-replicas-max-lag", "min-slaves-max-lag", "mptcp", "pidfile",
    "prefetch-batch-max-size", "rdbchecksum", "rdbcompression", "save", "supervised",
    "tls-cluster", "tls-replication", "tls-session-cache-size",
    "tls-session-cache-timeout", "tls-session-caching", "use-exit-on-panic",
}  # fmt: skip
# Names whose first word is one of these have none either.
_FAMILIES = {
    "active", "always", "aof", "array", "auto", "bf", "bgsave", "bio", "busy", "cf",
    "cluster", "commandlog", "crash", "disable", "dynamic", "glob", "hash", "hide",
    "hll", "ignore", "io", "jemalloc", "key", "latency", "lazyfree", "lfu", "list",
    "locale", "lua", "max", "maxmemory", "no", "oom", "proc", "propagation", "rdb",
    "rdma", "repl", "replica", "sanitize", "search", "server", "set", "shutdown",
    "slave", "slot", "slowlog", "socket", "stop", "syslog", "tcp", "tracking", "ts",
    "vset", "zset",
}  # fmt: skip
# As flags, all others take one value, except for the numbers of save.
SEVERAL_WORDS = {
    "latency-tracking-info-percentiles", "loadmodule", "loadmodule-ex",
    "oom-score-adj-values", "rdma-bind", "rename-command", "replicaof",
    "sentinel", "shutdown-on-sigint", "shutdown-on-sigterm", "slaveof",
}  # fmt: skip
# The other values of appendfsync ask for less than the default, which stays.
_TRANSLATED = {
    ("appendfsync", "always"): ("durability", "always"),
    ("log-format", "legacy"): ("log-format", "text"),
    ("loglevel", "nothing"): ("loglevel", "warning"),
}
_NO_REPLICAS = (
    "felixresp copies nothing to or from other servers in Redis's way; delete the"
    " {source}, and see docs/servers.md for several servers with the same data"
)
# With one of the values the setting asks for what is so anyway.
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
        ("noeviction",),
        "felixresp deletes no key to save memory; write noeviction, and let keys expire"
        " that may go",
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


def in_own_words(name: str, value: str) -> tuple[str, str]:
    """Redis's setting as one of ours, where they say the same."""
    return _TRANSLATED.get((name, value.lower()), (name, value))


def is_listed(name: str) -> bool:
    """Whether it is a setting of Redis that is known by its whole name."""
    return name in _WITHOUT_EFFECT or name in _REFUSED


def is_known(name: str) -> bool:
    """Whether it is a setting of Redis, as far as it matters."""
    return is_listed(name) or re.split("[-_]", name)[0] in _FAMILIES | {"tls"}


def refusal(name: str, value: str) -> str:
    """Why the server must not ignore it, and what to do with the ``{source}``; empty if
    it may."""
    if name not in _REFUSED:
        is_lost = name.startswith("tls-") and name not in _WITHOUT_EFFECT
        return _TLS if is_lost and value.lower() not in _SWITCHED_OFF else ""
    harmless, reason = _REFUSED[name]
    return "" if value.lower() in harmless else reason
