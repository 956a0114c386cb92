"""``python -m conformance.compatibility``: what docs/compatibility.md says.

The commands are what a started server says of itself, the differences are the declared
ones. What Redis has besides stands here; a test compares it with a real server.
"""

from __future__ import annotations

import sys
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from . import divergences, servers
from .divergences import Divergence, Kind
from .servers import ServerDidNotStart, Target
from .wire import Connection, Reply

# ruff: noqa: E501 (a line of the page is as long here as there)

WIDTH = 100
HEAD = """\
<!-- Made by `python -m conformance.compatibility`; a test fails when it is stale. -->

# Compatibility with Redis

felixresp follows Redis 8.10 and speaks RESP2 and RESP3. Streams and groups have every command and
option of that release; strings, keys, transactions, pub/sub and users have most. Pipelining and
inline commands, as typed in telnet, work too.

| question | section |
|---|---|
| What can I not use? | [what is missing](#what-is-missing) |
| Is my command there? | [commands](#commands) |
| Does it answer as in Redis? | [what differs in groups](#what-differs-in-groups), [elsewhere](#what-differs-elsewhere) |

`INFO` and `HELLO` report the version 8.10, because clients choose their commands by it. So a client
may also choose one that is missing here.

## What is missing

There are no lists, hashes, sets, sorted sets, arrays, geo indexes, HyperLogLogs and vector sets.
Their commands, and those in the table, get the error that Redis gives for a command that it does
not know.

| family | what only Redis has |
|---|---|
"""
ALSO_MISSING = """\
- `RESTORE` does not take what `DUMP` gave in Redis, nor the other way round. [From
  Redis](from-redis.md#move-to-felixresp) says how to move.
- But for `CLUSTER HELP`, `CLUSTER` answers only at the `redirect-port`, and `SENTINEL` is known
  only at the `sentinel-port`, which has no commands for data: see [Several servers](servers.md).
"""
IN_LEASE_MODE = """\
A group has one of two modes. In mode [`redis`](from-redis.md#groups-exactly-as-in-redis) it answers
exactly as in Redis. The default is mode `lease`, in which entries that a worker does not finish are
handed out again, and become *dead letters* when they fail too often. These are its differences;
[From Redis](from-redis.md) says what they mean for workers:
"""
# What no comparison of replies shows.
ELSEWHERE = (
    "PSUBSCRIBE: patterns are compared with the first 4096 bytes of a channel's name.",
    "ACL SETUSER takes every category of Redis, also those of types that are not here, but no "
    "command that felixresp does not have.",
    "ACL SETUSER takes `sanitize-payload` and shows it; RESTORE checks every payload anyway.",
    "ACL SETUSER refuses whitespace in the argument of a rule such as `+select|0`, and a rule "
    "inside a selector that ends with `)`. Redis takes both, and its ACL file then says something "
    "else.",
    "SET with GET and a digest that is none answers the error; Redis answers twice, with the old "
    "value and the error.",
    "BITFIELD with `OVERFLOW SAT` sets a field to its lowest number where the value is lower; Redis "
    "sets the highest where the value is near -2^63.",
    "MSETEX with an expiry gives the keyspace events that SET gives: `set` before `expire`, and "
    "only `del` where that time is past.",
    "ACL LOG keeps the first 1024 bytes of a name.",
    "CLIENT LIST writes control characters of a user's name as `\\x1b`.",
    "COMMAND DOCS describes commands in felixresp's own words, without their `history`.",
    "INFO has nearly every field of Redis 8.8 that has a true value here. It lacks those of parts that "
    "felixresp does not have: Redis's own allocator (`allocator_allocated`, `allocator_active`, "
    "`allocator_frag_*`, `allocator_rss_*`, which MEMORY STATS lacks too), its compiler, its clock "
    "ticks (`hz`, `lru_clock`), its I/O threads and the sections Threads and Keysizes. Nor does it "
    "count single reads and writes (`total_reads_processed`, `avg_pipeline_length`), clients that "
    "were active lately (`active_clients`), the keys of a start or a checkpoint "
    "(`rdb_last_load_keys_*`, `current_save_keys_*`), and checkpoints that failed in a row.",
    "`used_memory` in INFO is all that the process has in memory, and `allocator_resident` the same "
    "without files, such as pages of the database.",
    "CLIENT TRACKING also tells of SWAPDB, and of changes to a stream's groups. In Redis a"
    " cached value may be wrong after them.",
)
FAMILIES = {
    "stream": "Streams and groups",
    "string": "Strings",
    "bitmap": "Bits of strings",
    "generic": "Keys of any type",
    "transactions": "Transactions",
    "pubsub": "Pub/sub",
    "scripting": "Scripts",
    "connection": "Connections",
    "server": "The server",
    "cluster": "Cluster",
}
MISSING: Mapping[str, Sequence[str]] = {
    "generic": ("MIGRATE", "SORT", "SORT_RO"),
    "scripting": (
        "FCALL", "FCALL_RO", "FUNCTION DELETE", "FUNCTION DUMP", "FUNCTION KILL",
        "FUNCTION LOAD", "FUNCTION RESTORE", "FUNCTION STATS", "SCRIPT DEBUG",
    ),
    "server": (
        "HOTKEYS GET", "HOTKEYS HELP", "HOTKEYS RESET", "HOTKEYS START", "HOTKEYS STOP",
        "MODULE LOAD", "MODULE LOADEX", "MODULE UNLOAD", "PSYNC",
        "REPLCONF", "RESTORE-ASKING", "SYNC", "TRIMSLOTS",
    ),
    "cluster": (
        "CLUSTER ADDSLOTS", "CLUSTER ADDSLOTSRANGE", "CLUSTER BUMPEPOCH",
        "CLUSTER COUNT-FAILURE-REPORTS", "CLUSTER DELSLOTS", "CLUSTER DELSLOTSRANGE",
        "CLUSTER FAILOVER", "CLUSTER FLUSHSLOTS", "CLUSTER FORGET", "CLUSTER MEET",
        "CLUSTER MIGRATION", "CLUSTER MYSHARDID", "CLUSTER REPLICATE", "CLUSTER RESET",
        "CLUSTER SAVECONFIG", "CLUSTER SET-CONFIG-EPOCH", "CLUSTER SETSLOT",
        "CLUSTER SLOT-STATS", "CLUSTER SYNCSLOTS",
    ),
}  # fmt: skip


@dataclass(frozen=True, slots=True, order=True)
class Command:
    name: str
    family: str
    since: str
    summary: str
    options: frozenset[str]

    @property
    def is_in_redis(self) -> bool:
        """Redis's versions begin with 1, felixresp's own are 0.x."""
        return not self.since.startswith("0.")


def text(target: Target, declared: Sequence[Divergence]) -> str:
    commands = sorted(commands_of(target))
    lines = [HEAD + "\n".join(_missing()), "", ALSO_MISSING.rstrip()]
    lines += _list(d.reason for d in declared if d.kind is Kind.NOT_YET)
    lines += ["", "## Commands"]
    for family, title in FAMILIES.items():
        lines += ["", f"### {title}", ""]
        lines += ["| command | also in Redis | what it does |", "|---|---|---|"]
        lines += [_row(command) for command in commands if command.family == family]
    own = [d for d in declared if d.kind is Kind.LEASE_MODE]
    lines += ["", "## What differs in groups", "", IN_LEASE_MODE]
    lines += _list(d.reason for d in own if d.mode == servers.LEASE)
    lines += ["", "## What differs elsewhere", ""]
    lines += _list([*(d.reason for d in own if d.mode != servers.LEASE), *ELSEWHERE])
    return "\n".join(lines) + "\n"


def commands_of(target: Target) -> list[Command]:
    with Connection(target.host, target.port) as connection:
        return list(_commands(connection.call(b"COMMAND", b"DOCS")))


def _commands(docs: Reply) -> Iterator[Command]:
    """One that has subcommands is told as those."""
    for name, about in _pairs(docs):
        facts = dict(_pairs(about))
        if "subcommands" in facts:
            yield from _commands(facts["subcommands"])
            continue
        family, since, summary = (
            facts[fact].text.decode() if fact in facts else ""
            for fact in ("group", "since", "summary")
        )
        options = frozenset(
            _options(facts["arguments"]) if "arguments" in facts else ()
        )
        yield Command(name.upper().replace("|", " "), family, since, summary, options)


def _options(arguments: Reply) -> Iterator[str]:
    for argument in arguments.parts or ():
        facts = dict(_pairs(argument))
        if "token" in facts:
            yield facts["token"].text.decode().upper()
        if "arguments" in facts:
            yield from _options(facts["arguments"])


def _pairs(reply: Reply) -> Iterator[tuple[str, Reply]]:
    parts = reply.parts or ()
    for name, value in zip(parts[::2], parts[1::2], strict=True):
        yield name.text.decode(), value


def _missing() -> Iterator[str]:
    for family, names in MISSING.items():
        shown = [f"`{name}`" for name in names]
        yield f"| {FAMILIES[family]} | {', '.join(shown)} |"


def _row(command: Command) -> str:
    known = "yes" if command.is_in_redis else "**no**"
    return f"| `{command.name}` | {known} | {command.summary} |"


def _list(sentences: Iterable[str]) -> Iterator[str]:
    """In order, so that those about one command stand together."""
    for sentence in sorted(set(sentences)):
        yield textwrap.fill(
            f"- {sentence}", WIDTH, subsequent_indent="  ", break_on_hyphens=False
        )


def main() -> int:
    try:
        with servers.felixresp() as target:
            print(text(target, divergences.load()), end="")
    except ServerDidNotStart as error:
        print(error, file=sys.stderr)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
