"""A queue with every kind of rule for keys, and the checks that they still hold."""

from __future__ import annotations

from collections import defaultdict
from uuid import UUID

from felixresp.engine.groups.lanes.key_rules import RULES_BYTES_MAX
from tests.support.wire import Wire, named

HOUR_MS = 3_600_000
PAUSED = b"-a paused: key \x00\xff%, long enough to be hashed"
TIMED, WIDE, RATED, PLAIN = b"timed", b"wide", b"rated", b"plain"
KEYS = PAUSED, TIMED, WIDE, RATED, PLAIN
JOBS = list(range(5))  # Of each key.
GROUP = "workers"
# These are numbers of further paused keys, for the parameter `others`.
MANY, NEAR_CAP = 5000, RULES_BYTES_MAX // 44 - 5


def xgroup(wire: Wire, verb: str, *words: bytes | str | int, stream: str = "jobs"):
    return wire.call("XGROUP", *verb.split(), stream, GROUP, *words)


def create(wire: Wire, stream: str = "jobs", *, others: int = 0) -> bytes:
    """Create the group with its rules, and return them."""
    settings = "key-field", "key", "key-rate", f"9 {HOUR_MS}"
    filler = " ".join(f"{UUID(int=number)}:-1:0:0" for number in range(others))
    for words in (
        ("CREATE", 0, "MKSTREAM"),
        ("CONFIG SET", *settings, "visibility-timeout-ms", HOUR_MS),
        ("CONFIG SET", "key-rules", filler),
        ("PAUSEKEY", PAUSED),
        ("PAUSEKEY", TIMED, "FOR", HOUR_MS),
        ("LIMITKEY", WIDE, "INFLIGHT", 3),
        ("LIMITKEY", RATED, "RATE", 2),
    ):
        xgroup(wire, *words, stream=stream)
    rules = xgroup(wire, "KEYS", "RULES", stream=stream)
    assert (len(rules) > RULES_BYTES_MAX - 200) == (others == NEAR_CAP)
    return rules


def add_jobs(wire: Wire, stream: str = "jobs") -> None:
    jobs = [("key", key, "number", number) for number in JOBS for key in KEYS]
    wire.call_many([("XADD", stream, "*", *fields) for fields in jobs])


def fill(wire: Wire, stream: str = "jobs", *, others: int = MANY) -> bytes:
    rules = create(wire, stream, others=others)
    add_jobs(wire, stream)
    return rules


def work(wire: Wire, stream: str = "jobs", polls: int = 9) -> dict[bytes, list[int]]:
    """Poll and acknowledge. Return the numbers of each key's jobs as they came."""
    done = defaultdict(list)
    for _ in range(polls):
        for id_, fields, _ in wire.call("XPOLL", stream, GROUP, "ann", "COUNT", 99):
            done[fields[1]].append(int(fields[3]))
            wire.call("XACK", stream, GROUP, id_)
    return done


def check(wire: Wire, rules: bytes, stream: str = "jobs") -> None:
    """Check that each rule holds. Then lift them, and work off the rest in order."""
    assert work(wire, stream, 1) == {WIDE: JOBS[:3], RATED: [0], PLAIN: [0]}
    assert work(wire, stream) == {WIDE: JOBS[3:], RATED: [1], PLAIN: JOBS[1:]}
    assert xgroup(wire, "KEYS", "RULES", stream=stream) == rules
    rows = map(named, named(xgroup(wire, "KEYS", "COUNT", 3, stream=stream))["rows"])
    assert {row["key"]: (row["waiting"], row["blocked-by"]) for row in rows} == {
        PAUSED: (5, b"paused"),
        TIMED: (5, b"paused"),
        RATED: (3, b"rate"),
    }
    for words in (("RESUMEKEY", PAUSED), ("RESUMEKEY", TIMED), ("LIMITKEY", RATED)):
        assert xgroup(wire, *words, stream=stream) == 1
    assert work(wire, stream) == {PAUSED: JOBS, TIMED: JOBS, RATED: JOBS[2:]}
