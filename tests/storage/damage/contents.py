"""Data of every kind for a server, and what a client finds of it."""

from __future__ import annotations

import re
from typing import NamedTuple

from tests.support.wire import Wire, named

FLAGS = (
    "--journal-segment-bytes=1mb",
    "--group-visibility-timeout-ms=3600000",
    "--enable-debug-command=yes",
)
_LATER_MS = 4_102_444_800_000  # The year 2100.
_ALL = 100_000


class Fact(NamedTuple):
    key: str
    kind: str
    id: bytes = b""
    data: str = ""


def fill(wire: Wire, tag: str, jobs: int = 600) -> None:
    """Payloads are whole, sliced and on overflow pages, and trees have branches."""
    for name, size in ("small", 8), ("large", 150):
        _fill_queue(wire, f"{tag}-{name}", jobs, size)
    fields = [word for n in range(jobs) for word in (n, f"field-{n}")]
    wire.call("HSET", f"{tag}-hash", *fields)
    wire.call("RPUSH", f"{tag}-list", *(f"element-{n:04}" * 3 for n in range(jobs)))
    wire.call("SET", f"{tag}-text", "long" * 3000)
    wire.call_many([("SET", f"{tag}-result-{n}", "r" * 200) for n in range(jobs // 12)])


def _fill_queue(wire: Wire, key: str, jobs: int, size: int) -> None:
    ids = [f"{n}-0" for n in range(1, jobs + 1)]
    done, dead = ids[: jobs // 3 : 3], ids[1 : jobs // 3 : 3]
    wire.call("XGROUP", "CREATE", key, "g", 0, "MKSTREAM")
    wire.call("XCFGSET", key, "DUE-FIELD", "due", "RETENTION", "LIMITS")
    wire.call_many([("XADD", key, id_, "job", f"job-{id_}".ljust(size)) for id_ in ids])
    wire.call(
        "XREADGROUP", "GROUP", "g", "ann", "COUNT", jobs // 3, "STREAMS", key, ">"
    )
    wire.call("XACK", key, "g", *done)
    wire.call("XNACK", key, "g", "FATAL", "IDS", len(dead), *dead)
    wire.call_many(
        [
            ("XADD", key, "*", "job", f"later-{n:04}", "due", _LATER_MS)
            for n in range(jobs // 2)
        ]
    )
    wire.call("XCRON", "SET", key, "leap day", "0 0 29 2 *", "FIELDS", "job", "cron")


def read(port: int) -> set[Fact]:
    found = set()
    with Wire(port) as wire:
        keys = [key.decode() for key in wire.call("KEYS", "*")]
        for key, kind in zip(
            keys, wire.call_many([("TYPE", key) for key in keys]), strict=True
        ):
            if kind == b"stream":
                found.update(_read_queue(wire, key))
            elif kind == b"list":
                found.update(
                    Fact(key, "element", e) for e in wire.call("LRANGE", key, 0, -1)
                )
            elif kind == b"hash":
                fields = named(wire.call("HGETALL", key))
                found.update(Fact(key, "field", data=str(f)) for f in fields.items())
            else:
                found.add(Fact(key, "string", data=str(wire.call("GET", key))))
    return found


def _read_queue(wire: Wire, key: str):
    entries = dict(wire.call("XRANGE", key, "-", "+"))
    yield from (Fact(key, "entry", id_, str(job)) for id_, job in entries.items())
    for row in wire.call("XSCHEDULE", "LIST", key, "COUNT", _ALL):
        ticket = next(word for word in row if re.fullmatch(rb"\d+-\d+", word))
        yield Fact(key, "scheduled", ticket, str(row))
    for row in wire.call("XCRON", "LIST", key):
        yield Fact(key, "cron", data=str(row))
    for group in map(named, wire.call("XINFO", "GROUPS", key)):
        name, head = group["name"], number(group["last-delivered-id"])
        yield Fact(key, "group", name)
        held = {row[0] for row in wire.call("XPENDING", key, name, "-", "+", _ALL)}
        dead = {
            named(row)["id"]
            for row in wire.call("XDLQ", "LIST", key, name, "COUNT", _ALL)
        }
        yield from (Fact(key, "dead", id_) for id_ in dead)
        for id_ in entries.keys() - held - dead:
            if number(id_) <= head:
                yield Fact(key, "finished", id_)


def number(id_: bytes | str) -> tuple[int, ...]:
    return tuple(map(int, (id_ if isinstance(id_, str) else id_.decode()).split("-")))
