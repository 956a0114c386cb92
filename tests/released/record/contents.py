"""The data in a recorded store, which `state.py` reads."""

from __future__ import annotations

from contextlib import closing
from datetime import UTC, datetime
from decimal import Decimal
from random import Random
from typing import Any

from felixresp.tasks import App
from tests.released.state import FULL_RULES, SCRIPT
from tests.support.wire import Wire, named

YEAR_MS = 365 * 86_400_000
DECADE_MS = 10 * YEAR_MS
_IN_2100_MS = 4_102_444_800_000
_LASTING = f"max-visibility-ms {DECADE_MS} consumer-expiry-ms {DECADE_MS}"
_RULES_FOR_KEYS = "+xgroup|keys +xgroup|pausekey +xgroup|resumekey +xgroup|limitkey"
_LIBRARY = """#!lua name=lists
redis.register_function('length', function(keys)
    return redis.call('LLEN', keys[1])
end)"""


def fill(wire: Wire, url: str) -> None:
    """What follows the last SAVE, in `_collections`, is only in the journal."""
    dice = Random(1)
    _jobs(wire)
    _strings(wire)
    _do(wire, "ACL SETUSER worker on >secret ~jobs +@consume group:jobs/lease")
    _do(wire, f"ACL SETUSER shop on >secret ~mail +xadd {_RULES_FOR_KEYS}")
    _do(wire, "ACL SETUSER support on >secret ~* +@read")
    _endings(wire, "saved")
    _leases(wire, "saved")
    _once_and_history(wire, "saved")
    _shared_nodes(wire, "saved")
    _key_rules(wire, "saved")
    _many_key_rules(wire)
    _large_entries(wire, dice)
    _do(wire, "XADD once IDMP producer order-1 * f v")
    _do(wire, "SETBIT bits 1000 1")
    _collections(wire, dice)
    _do(wire, "SCRIPT LOAD", SCRIPT)
    _do(wire, "FUNCTION LOAD", _LIBRARY)
    _schedules(wire)
    _lanes(wire)
    _tasks(url)
    _endings(wire, "journaled")
    _leases(wire, "journaled")
    _once_and_history(wire, "journaled")
    _shared_nodes(wire, "journaled")
    _key_rules(wire, "journaled")
    _change_single_key_rules(wire)


def change_users(wire: Wire) -> None:
    """Only the store has these: a new user, a new password, and a deletion."""
    _do(wire, "ACL SETUSER later on >secret ~jobs +xadd")
    _do(wire, "ACL SETUSER worker resetpass >changed")
    _do(wire, "ACL DELUSER support")


def fill_rates(wire: Wire) -> None:
    """Uses 4 of a group's 5 deliveries and 2 of a key's 3, half after a SAVE."""
    for number in range(1, 21):
        _do(wire, f"XADD rated {number}-0 key a")
    for group, settings, count in (
        ("all", "rate", 5),
        ("each", "key-field key key-max-in-flight 9 key-rate", 3),
    ):
        _do(wire, f"XGROUP CREATE rated {group} 0")
        configure = f"XGROUP CONFIG SET rated {group} durable-claims yes {settings}"
        _do(wire, configure, f"{count} 86400000")
    for is_saved in (True, False):
        for group, count in (("all", 2), ("each", 1)):
            jobs = _do(wire, f"XPOLL rated {group} w COUNT {count}")
            _do(wire, f"XACK rated {group}", *(job[0] for job in jobs))
        if is_saved:
            _do(wire, "SAVE")
    _do(wire, "XPOLL rated all w COUNT 1")
    _do(wire, "XNACK rated all SILENT IDS 1 5-0")  # It gives the delivery back.
    _do(wire, "SET synced 1")


def _do(wire: Wire, command: str, *more: Any) -> Any:
    return wire.call(*command.split(), *more)


def _jobs(wire: Wire) -> None:
    for number in range(1, 21):
        _do(wire, f"XADD jobs {number}-0 task t{number} n {number}")
    _do(wire, "XDEL jobs 7-0 20-0")
    _do(wire, "XTRIM jobs MAXLEN 16")

    # Claims, a delayed nack, dead letters, acks out of order, a deleted running job.
    _do(wire, "XGROUP CREATE jobs lease 0")
    settings = f"{_LASTING} visibility-timeout-ms {DECADE_MS} max-attempts 3"
    _do(wire, f"XGROUP CONFIG SET jobs lease {settings}")
    _do(wire, "XPOLL jobs lease alice COUNT 8")
    _do(wire, "XREADGROUP GROUP lease bob COUNT 4 STREAMS jobs >")
    delay = f"XNACK jobs lease FAIL IDS 1 5-0 DELAY {DECADE_MS}"
    _do(wire, delay, "REASON", "503 from upstream")
    _do(wire, "XNACK jobs lease FATAL IDS 2 6-0 8-0 REASON", "not a picture")
    _do(wire, "XDLQ REDRIVE jobs lease 8-0")
    _do(wire, "XACK jobs lease 9-0 10-0 12-0")
    _do(wire, "XDEL jobs 11-0")

    _do(wire, "XGROUP CREATE jobs set $ ENTRIESREAD 20")
    _do(wire, "XGROUP SETID jobs set 9-0 ENTRIESREAD 9")
    _do(wire, "XGROUP CREATECONSUMER jobs set idle")
    _do(wire, f"XGROUP CONFIG SET jobs set consumer-expiry-ms {DECADE_MS}")
    _do(wire, "XGROUP PAUSE jobs set")

    _do(wire, "XGROUP CREATE jobs redis 0")
    _do(wire, f"XGROUP CONFIG SET jobs redis mode redis consumer-expiry-ms {DECADE_MS}")
    _do(wire, "XREADGROUP GROUP redis carol COUNT 5 STREAMS jobs >")
    _do(wire, "XACK jobs redis 5-0")
    _do(wire, "XCLAIM jobs redis dave 0 6-0")


def _strings(wire: Wire) -> None:
    _do(wire, "SET plain value")
    _do(wire, "SET expires", "in 2100", "PXAT", _IN_2100_MS)
    _do(wire, "SET binary", bytes(range(256)) * 3)
    _do(wire, "SET gone x PX 1")
    _do(wire, "SELECT 3")
    _do(wire, "SET in-db-3 three")
    _do(wire, "SELECT 0")


def _large_entries(wire: Wire, dice: Random) -> None:
    for number in range(1, 61):
        data = dice.randbytes(10) * dice.choice((3, 100, 210, 900))
        _do(wire, f"XADD large {number}-0 data", data)
        if number == 40:
            _do(wire, "SAVE")


def _collections(wire: Wire, dice: Random) -> None:
    """Saves them, changes and saves them again, and changes them in the journal."""
    for part, count in enumerate((1500, 20, 20)):
        if part:
            _do(wire, "SAVE")
        names = [f"m{part}-{number}" for number in range(count)]
        fields = [word for name in names for word in (name, name[::-1])]
        scored = [word for name in names for word in (dice.randrange(999) / 8, name)]
        _do(wire, "HSET hash-large", *fields)
        _do(wire, "SADD set-large", *names)
        _do(wire, "ZADD zset-large", *scored)
        _do(wire, "RPUSH list-large", *(name * 9 for name in names))
        _do(wire, f"HDEL hash-large m0-{part}")
        _do(wire, f"SREM set-large m0-{part}")
        _do(wire, "ZPOPMIN zset-large")
        _do(wire, "LPOP list-large 3")
        _do(wire, "LSET list-large 700", f"set in part {part}")
        _do(wire, f"HSET hash-small {part}", b"\x00\xff")
        _do(wire, f"SADD set-small {part} word")
        _do(wire, f"ZADD zset-small -inf least {part / 3} {part}")
        _do(wire, f"LPUSH list-small {part}", "")
    _do(wire, "PFADD visitors-few", *range(50))
    _do(wire, "PFADD visitors-many", *range(20_000))
    _do(wire, "HSET hash-expiring goes 1 stays 2")
    _do(wire, f"HPEXPIREAT hash-expiring {_IN_2100_MS} FIELDS 1 goes")
    _do(wire, f"PEXPIREAT set-small {_IN_2100_MS}")


def _schedules(wire: Wire) -> None:
    _do(wire, "XGROUP CREATE later-jobs g 0 MKSTREAM")
    settings = "DUE-FIELD due UNIQUE-FIELD once RETENTION QUEUE MAX-BACKLOG 500"
    _do(wire, f"XCFGSET later-jobs {settings}")
    for number in range(3):
        _do(wire, f"XADD later-jobs * due {_IN_2100_MS + number} n {number}")
    _do(wire, "XADD later-jobs * once order-1")
    options = "TZ Europe/Berlin STAMP at FIELDS job report"
    _do(wire, "XCRON SET cron-jobs report", "30 2 29 2 *", *options.split())


def _lanes(wire: Wire) -> None:
    _do(wire, "XGROUP CREATE keyed lanes 0 MKSTREAM")
    settings = f"key-field key priority-field p max-visibility-ms {DECADE_MS}"
    _do(wire, f"XGROUP CONFIG SET keyed lanes {settings}")
    for number, (key, priority) in enumerate(("a0", "a0", "a0", "b0", "b5", "c1"), 1):
        _do(wire, f"XADD keyed {number}-0 key {key} p {priority}")
    _do(wire, "XREADGROUP GROUP lanes dave COUNT 3 STREAMS keyed >")
    _do(wire, "XACK keyed lanes 5-0 6-0")
    _do(wire, f"XNACK keyed lanes FAIL IDS 1 1-0 DELAY {DECADE_MS}")


def _tasks(url: str) -> None:
    with closing(App(url)) as app:

        @app.task(queue="mail", name="shop.send")
        def send(to: str, total: Decimal, at: datetime) -> None: ...

        call = "ann@example.com", Decimal("9.90"), datetime(2026, 1, 2, tzinfo=UTC)
        send.using(key="ann", priority=3).enqueue(*call)
        send.using(run_after=datetime(2100, 1, 1, tzinfo=UTC)).enqueue(*call)


def _group(wire: Wire, key: str, settings: str) -> None:
    _do(wire, f"XGROUP CREATE {key} g 0 MKSTREAM")
    _do(wire, f"XGROUP CONFIG SET {key} g {_LASTING} {settings}")


def _nack(wire: Wire, key: str, how: str, *options: Any, count: int = 1) -> None:
    ids = [job[0] for job in _do(wire, f"XPOLL {key} g w COUNT {count}")]
    assert _do(wire, f"XNACK {key} g {how} IDS {count}", *ids, *options) == count


def _endings(wire: Wire, part: str) -> None:
    def queue(name: str, settings: str) -> str:
        key = f"{part}-{name}"
        _group(wire, key, f"durable-claims yes {settings}")
        for number, lane in enumerate("aabbc", 1):
            _do(wire, f"XADD {key} {number}-0 task t{number} key {lane}")
        return key

    for rule in FULL_RULES:
        key = queue(rule, f"max-attempts 1 max-dead-letters 2 dead-letters-full {rule}")
        _nack(wire, key, "FAIL", count=2)

    # A dead letter that a trim has spared, and one that no trim will spare.
    for name in ("spared", "limits"):
        _nack(wire, queue(name, "max-attempts 1"), "FAIL")
    _do(wire, f"XTRIM {part}-spared MAXLEN 2")
    _do(wire, f"XCFGSET {part}-limits RETENTION LIMITS")

    # Two running jobs that are cancelled and keep their keys. One is to be killed.
    key = queue("cancelling", "key-field key")
    _do(wire, f"XPOLL {key} g w COUNT 2 VISIBILITY {DECADE_MS} CANCELLABLE")
    for verb, id_ in (("REVOKE", "1-0"), ("REVOKE", "3-0"), ("KILL", "3-0")):
        assert _do(wire, f"XJOB {verb} {key} g {id_}") == 1


def _leases(wire: Wire, part: str) -> None:
    def queue(name: str, settings: str) -> str:
        key = f"{part}-{name}"
        _group(wire, key, settings)
        for number in (1, 2, 3):
            _do(wire, f"XADD {key} {number}-0 task t{number}")
        return key

    # A redriven job that waits for its retry, and takes no place in flight.
    key = queue("redriven", "max-in-flight 1")
    _nack(wire, key, "FATAL")
    _do(wire, f"XDLQ REDRIVE {key} g ALL")
    _nack(wire, key, "FAIL", "DELAY", DECADE_MS)

    # A setting that is reset, beside one that is chosen with the default's value.
    key = queue("reset", "max-attempts 9 visibility-timeout-ms 30000")
    _do(wire, f"XGROUP CONFIG RESET {key} g max-attempts")

    # A running job that got the new timeout when its group left mode redis.
    key = queue("switched", "mode redis")
    _do(wire, f"XREADGROUP GROUP g w COUNT 1 STREAMS {key} >")
    settings = f"mode lease durable-claims yes visibility-timeout-ms {DECADE_MS}"
    _do(wire, f"XGROUP CONFIG SET {key} g {settings}")

    # A dead letter whose attempts have failed alike.
    key = queue("alike", "max-attempts 4")
    for reason in "aaba":
        _nack(wire, key, "FAIL", "DELAY", 0, "REASON", f"Error: {reason}\n  in send")


def _once_and_history(wire: Wire, part: str) -> None:
    """Two jobs with names, of which one has a record, and no poison isolation."""
    key = f"{part}-named"
    _group(wire, key, "poison-isolation no")
    for number in (1, 2):
        name = f"{{{key}}}:once:order-{number} {DECADE_MS} job-{number}"
        _do(wire, f"XADDONCE {key} {name} {number}-0 task t{number}")
    _do(wire, f"XPOLL {key} g w COUNT 1")
    finish = f"XJOB FINISH {key} g {{{key}}}:felixresp-history 100 1-0"
    assert _do(wire, finish, '"paid"', "") == [1, None]


def _key_rules(wire: Wire, part: str) -> None:
    """A paused key, a timed pause, and a key with limits of its own, each with jobs.
    Their group also has `late-ms` and `failing-ms`."""
    key, binary = f"{part}-rules", b"paused: \x00\xff" * 4
    _group(wire, key, "key-field key late-ms 7200000 failing-ms 900000")
    _do(wire, f"XGROUP CONFIG SET {key} g key-rate", "1 86400000")
    _do(wire, f"XGROUP PAUSEKEY {key} g", binary)
    _do(wire, f"XGROUP PAUSEKEY {key} g timed FOR {3 * DECADE_MS}")
    _do(wire, f"XGROUP LIMITKEY {key} g own INFLIGHT 3 RATE 2")
    for number, name in enumerate((binary, "timed", "own", "own", "own"), 1):
        _do(wire, f"XADD {key} {number}-0 key", name)


def _many_key_rules(wire: Wire) -> None:
    """A group with over 16 KiB of key rules, and with jobs of five of these keys."""
    _group(wire, "crowd", "key-field key")
    for number in range(700):
        _do(wire, f"XGROUP PAUSEKEY crowd g {_customer(number)}")
    assert len(_do(wire, "XGROUP KEYS crowd g RULES")) > 16 * 1024
    for at, number in enumerate((0, 1, 2, 2, 2, 3, 700), 1):
        _do(wire, f"XADD crowd {at}-0 key {_customer(number)}")


def _change_single_key_rules(wire: Wire) -> None:
    """Each of these journals only the rule that it removes, changes or adds."""
    _do(wire, f"XGROUP RESUMEKEY crowd g {_customer(1)}")
    _do(wire, f"XGROUP LIMITKEY crowd g {_customer(2)} INFLIGHT 2")
    _do(wire, f"XGROUP RESUMEKEY crowd g {_customer(2)}")
    _do(wire, f"XGROUP RESUMEKEY crowd g {_customer(3)}")
    _do(wire, f"XGROUP PAUSEKEY crowd g {_customer(3)} FOR {3 * DECADE_MS}")
    _do(wire, f"XGROUP PAUSEKEY crowd g {_customer(700)}")


def _customer(number: int) -> str:
    return f"customer-{number:012}"


def _shared_nodes(wire: Wire, part: str) -> None:
    """A queue whose jobs of 2 KB share stream nodes. A dead letter keeps the first
    node, the second is finished, the third is partly finished, and the last is open."""
    key = f"{part}-nodes"
    _group(wire, key, "max-attempts 1")
    _do(wire, f"XCFGSET {key} RETENTION QUEUE")
    for number in range(1, 36):
        _do(wire, f"XADD {key} {number}-0 data", f"{number:04}" * 500)
    assert named(_do(wire, f"XINFO STREAM {key}"))["radix-tree-keys"] <= 5
    ids = [job[0] for job in _do(wire, f"XPOLL {key} g w COUNT 20")]
    _do(wire, f"XNACK {key} g FATAL IDS 1", ids.pop(2))
    assert _do(wire, f"XACK {key} g", *ids) == len(ids)
