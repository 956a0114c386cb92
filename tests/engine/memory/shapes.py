"""Shapes of data, as the requests that write them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import NamedTuple

Request = list[bytes]
START_MS = 1_700_000_000_000


class Shape(NamedTuple):
    """``each`` is run for the numbers below ``count``, which make about 1 MB.

    In a line, ``#`` is the number, ``@`` an entry ID for it, ``<9>`` nine bytes,
    and ``[9 a b]`` nine times ``a b``, with ``%`` for their own number. ``_`` is a
    space within a word.
    """

    count: int
    each: str
    first: str = ""

    def requests(self, scale: float = 1) -> Iterator[Request]:
        yield from _lines(self.first)(0)
        each = _lines(self.each)
        for number in range(int(self.count * scale)):
            yield from each(number)


def _lines(text: str) -> Callable[[int], Iterator[Request]]:
    lines = [_expanded(line) for line in text.split(";") if line]

    def numbered(number: int) -> Iterator[Request]:
        id_ = b"%d-0" % (START_MS + number)
        for line in lines:
            words = line.replace(b"#", b"%07d" % number).replace(b"@", id_).split()
            yield [word.replace(b"_", b" ") for word in words]

    return numbered


def _expanded(line: str) -> bytes:
    if "[" in line:
        before, _, rest = line.partition("[")
        inner, _, after = rest.partition("]")
        count, _, words = inner.partition(" ")
        repeated = [words.replace("%", str(at)) for at in range(int(count))]
        line = " ".join([before, *repeated, after])
    while "<" in line:
        size = line.partition("<")[2].partition(">")[0]
        line = line.replace(f"<{size}>", "x" * int(size))
    return line.encode()


GROUP = (
    "XGROUP CREATE s g 0 MKSTREAM;"
    "XGROUP CONFIG SET s g max-in-flight 9999999 max-dead-letters 9999999"
    " max-acked-ahead-ranges 9999999 visibility-timeout-ms 9999999"
)
ADD, READ = "XADD s @ k key#;", "XREADGROUP GROUP g worker COUNT 100 STREAMS s >;"
RETRY = READ + "XNACK s g FAIL IDS 1 @ DELAY 0 REASON #<200>;"
LANES = GROUP + " key-field k"
SHORT_NODES = "CONFIG SET stream-node-max-entries 2"
SHAPES = {
    "short strings": Shape(3000, "SET k# v#"),
    "long strings": Shape(200, "SET k# <5000>"),
    "appended strings": Shape(300, "APPEND k# <1500>;APPEND k# <1500>"),
    "strings that expire": Shape(2000, "SET k# v# EX 9999"),
    "long names": Shape(800, "SET <1000># 1 EX 9999"),
    "tiny hashes": Shape(2500, "HSET k# a 1"),
    "jobs' hashes": Shape(1500, "HSET k# [8 field% <25>]"),
    "hashes of counters": Shape(150, "HSET k# [500 page% %]"),
    "hashes that grow": Shape(150, "HSET k# a 1;HSET k# [300 page% <10>]"),
    "a large hash": Shape(60, "HSET k [100 #% <20>]"),
    "a large hash of flags": Shape(80, "HSET k [100 #% 1]"),
    "hashes of long values": Shape(12, "HSET k# [10 f% <8000>]"),
    "hashes with an expiry": Shape(400, "HSETEX k# EX 9999 FIELDS 1 field value"),
    "fields that expire": Shape(30, "HSETEX k EX 9999 FIELDS 100 [100 #% <20>]"),
    "small sets": Shape(1000, "SADD k# [100 m%]"),
    "sets just large": Shape(60, "SADD k# [150 member%]"),
    "a large set": Shape(90, "SADD k [100 #%]"),
    "small sorted sets": Shape(1200, "ZADD k# [30 % member%]"),
    "a large sorted set": Shape(60, "ZADD k [100 % #%]"),
    "changed scores": Shape(20, "ZADD k [100 % #%<300>];ZADD k [100 7.5 #%<300>]"),
    "short lists": Shape(2000, "RPUSH k# [3 <20>]"),
    "lists without chunks": Shape(600, "RPUSH k# [200 job%]"),
    "lists with long ends": Shape(100, "RPUSH k# [380 job%]"),
    "a long list": Shape(40, "RPUSH k [40 <16400>]"),
    "empty streams": Shape(1000, "XADD k# MAXLEN 0 * a 1"),
    "a stream for each job": Shape(600, "XADD k# * result <50>;EXPIRE k# 9999"),
    "streams with a long entry": Shape(100, "XADD k# * result <9000>"),
    "streams with many fields": Shape(200, "XADD k# * [40 field% v%]"),
    "streams with an open node": Shape(80, "XADD k# * a 1;" * 80),
    "queues with an open node": Shape(
        40, "XADD k# * job <4000>;" * 7, "CONFIG SET stream-retention queue"
    ),
    "a long stream": Shape(6000, "XADD s * a 1", SHORT_NODES),
    "groups": Shape(300, "XGROUP CREATE s g# 0 MKSTREAM"),
    "queues": Shape(
        150,
        "XGROUP CREATE s# g 0 MKSTREAM;XADD s# * a 1;XREADGROUP GROUP g w STREAMS s# >",
    ),
    "consumers": Shape(1200, "XGROUP CREATECONSUMER s g worker#", GROUP),
    "consumers that have polled": Shape(
        800, "XREADGROUP GROUP g worker# STREAMS s >", GROUP
    ),
    "claims of one entry": Shape(1500, ADD + READ, GROUP),
    "claims of many entries": Shape(60, "XADD s * a 1;" * 100 + READ, GROUP),
    "retries": Shape(
        700, ADD + READ + "XNACK s g FAIL IDS 1 @ DELAY 999999 REASON #<100>", GROUP
    ),
    "dead letters": Shape(1200, ADD + READ + "XNACK s g FATAL IDS 1 @", GROUP),
    "dead letters with tracebacks": Shape(
        300, ADD + READ + "XNACK s g FATAL IDS 1 @ REASON #<3000>", GROUP
    ),
    "dead letters with a history": Shape(350, ADD + RETRY * 5, GROUP),
    "groups with lanes": Shape(
        150,
        "XGROUP CREATE s g# 0 MKSTREAM;XGROUP CONFIG SET s g# key-field k;"
        "XREADGROUP GROUP g# w STREAMS s >",
    ),
    "claims in lanes": Shape(1000, ADD + READ, LANES),
    "entries in lanes": Shape(1500, ADD, LANES),
    "paused keys": Shape(2500, "XGROUP PAUSEKEY s g key# FOR 9999999", LANES),
    "limited keys": Shape(500, "XGROUP LIMITKEY s g <500># INFLIGHT 2", LANES),
    "scheduled entries": Shape(
        3000,
        "XADD s * due +9999999",
        f"{SHORT_NODES};{GROUP};XCFGSET s DUE-FIELD due",
    ),
    "streams with a schedule": Shape(
        300, "XADD s# * a 1;XCFGSET s# DUE-FIELD due;XADD s# * due +9999999 a <100>"
    ),
    "cron schedules": Shape(
        10,
        "XADD s# * a 1;"
        + "".join(f"XCRON SET s# job{n} 0_0_1_1_* FIELDS a <100>;" for n in range(100)),
    ),
    "unique values": Shape(4000, "XADD s * k #", GROUP + ";XCFGSET s UNIQUE-FIELD k"),
    "streams with a unique value": Shape(
        250, "XADD s# * a 1;XCFGSET s# UNIQUE-FIELD k;XADD s# * k v"
    ),
    "idempotent IDs": Shape(
        20, "".join(f"XADD s IDMP p# id{n} * a 1;" for n in range(100))
    ),
    "producers": Shape(1200, "XADD s IDMP p# id# * a 1"),
}
