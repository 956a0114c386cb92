"""DEBUG ADVANCE: the very next command sees all that came due."""

from __future__ import annotations

import gc
import time
from types import FunctionType, ModuleType

import pytest

from felixresp.config import Settings
from felixresp.engine.due import NEVER
from tests.server.running import RunningServer, journal_store
from tests.shards.nodes import Node
from tests.support.memory_store import MemoryStore
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess
from tests.support.wire import Refused, Wire, entry_ids, named

SECOND, MINUTE, HOUR, DAY = 1000, 60_000, 3_600_000, 86_400_000
YEAR = 365 * DAY


@pytest.fixture
def running(tmp_path):
    store = journal_store(tmp_path, durability="none")
    with RunningServer(store, durability="none") as server:
        yield server
    assert server.deaths == []


@pytest.fixture
def client(running):
    client = running.connect()
    do(client, "XGROUP CREATE s g 0 MKSTREAM")
    return client


def do(client, line: str, *more):
    return client.call(*line.split(), *more)


def advance(client, ms) -> None:
    assert client.call("DEBUG", "ADVANCE", ms) == b"OK"


def reset(client) -> None:
    do(client, "FLUSHALL")
    advance(client, "RESET")


def poll(client, name: str = "bob") -> list[bytes]:
    return entry_ids(do(client, f"XREADGROUP GROUP g {name} STREAMS s >"))


def add(client, count: int, *fields) -> list[bytes]:
    return client.call_many([("XADD", "s", "*", *(fields or "fv"))] * count)


def is_ahead(server_ms: int, ahead_ms: int) -> bool:
    return abs(server_ms - ahead_ms - time.time() * 1000) < HOUR


def test_a_claim_ends_with_its_timeout_and_only_once(client):
    do(client, "XGROUP CONFIG SET s g visibility-timeout-ms", HOUR)
    ids = add(client, 1)
    poll(client, "alice")

    advance(client, HOUR - 10 * MINUTE)
    assert poll(client) == []
    advance(client, 20 * HOUR)

    assert poll(client) == ids
    assert named(do(client, "XEXPLAIN s g", *ids))["attempts"] == 2


@pytest.mark.parametrize("settings", ["durable-claims yes", "claims-follow connection"])
def test_a_jump_is_no_outage(client, settings):
    do(client, f"XGROUP CONFIG SET s g {settings}")
    ids = add(client, 1)
    poll(client, "alice")

    advance(client, 2 * DAY)

    assert poll(client) == ids


def test_a_disconnect_before_the_jump_begins_its_grace_period(running, client):
    settings = f"visibility-timeout-ms {HOUR} disconnect-grace-ms {MINUTE}"
    do(client, f"XGROUP CONFIG SET s g {settings}")
    ids, worker = add(client, 1), running.connect()
    poll(worker, "alice")

    with running.stopped():  # The server finds both at once, and the jump first.
        client.send("DEBUG", "ADVANCE", MINUTE)
        worker.close()

    assert client.read() == b"OK"
    assert poll(client) == ids


def test_an_ack_before_the_jump_counts(running, client):
    do(client, "XGROUP CONFIG SET s g max-attempts 1")
    ids, worker = add(client, 1), running.connect()
    poll(worker, "alice")

    with running.stopped():
        client.send("DEBUG", "ADVANCE", HOUR)
        worker.send("XACK", "s", "g", *ids)

    assert (client.read(), worker.read()) == (b"OK", 1)
    assert do(client, "XDLQ LEN s g") == 0


def test_a_backoff_and_a_rate_window_end(client):
    do(client, "XGROUP CONFIG SET s g backoff", f"fixed {DAY}", "rate", f"1 {HOUR}")
    first, second = add(client, 2)
    assert poll(client) == [first]
    do(client, "XNACK s g FAIL IDS 1", first)
    assert poll(client) == []

    advance(client, 2 * HOUR)
    assert poll(client) == [second]
    do(client, "XACK s g", second)
    advance(client, DAY)

    assert poll(client) == [first]


@pytest.mark.slow(everywhere=True)
def test_a_pipeline_sees_more_than_one_slice_of_each_kind(client):
    """The timer handles at most about 1,000 of a kind at a time."""
    count = 2500
    do(client, "XGROUP CONFIG SET s g max-attempts 1 max-in-flight", count)
    add(client, count)
    while poll(client, "alice"):
        pass
    do(client, "XCFGSET s DUE-FIELD due")
    add(client, count, "due", f"+{HOUR}")
    client.call_many([("SET", n, 1, "PX", HOUR) for n in range(count)])

    asked = f"DEBUG ADVANCE {DAY}", "XDLQ LEN s g", "XLEN s", "DBSIZE"
    replies = client.call_many([line.split() for line in asked])

    assert replies == [b"OK", count, 2 * count, 1]


def test_a_cron_schedule_runs_once(client):
    do(client, "XCRON SET s yearly", "0 0 1 1 *", "FIELDS", "f", "v")

    advance(client, 10 * YEAR)

    assert do(client, "XLEN s") == 1


def test_times_ids_expiries_and_idle_times_follow(client):
    do(client, "XGROUP CONFIG SET s g mode redis")
    do(client, "HSET h goes 1 stays 2")
    do(client, f"HPEXPIRE h {HOUR} FIELDS 1 goes")
    do(client, f"SET k v PX {3 * DAY}")
    add(client, 1)
    poll(client)

    advance(client, DAY)

    assert is_ahead(int(do(client, "TIME")[0]) * 1000, DAY)
    assert is_ahead(int(add(client, 1)[0].split(b"-")[0]), DAY)
    assert do(client, "HKEYS h") == [b"stays"]
    assert DAY < do(client, "PTTL k") <= 2 * DAY
    assert do(client, "XPENDING s g - + 1")[0][2] >= DAY


def test_jobs_count_for_the_minute_in_which_they_were_added(client):
    add(client, 600)

    advance(client, DAY + 1)

    assert named(do(client, "XOVERVIEW HOUR"))["added-hour"] == [0] * 60


def test_blocked_calls_time_out_before_jobs_come_due(running, client):
    ids = add(client, 1)
    poll(client, "alice")
    brief, patient, later = (running.connect() for _ in range(3))
    for count, (reader, ms) in enumerate(((brief, HOUR), (patient, 0)), 1):
        reader.send(*f"XREADGROUP GROUP g r BLOCK {ms} STREAMS s >".split())
        running.until_blocked(count)
    later.send("BLPOP", "list", 2 * DAY // 1000)
    running.until_blocked(3)

    advance(client, DAY)

    assert brief.read() is None
    assert entry_ids(patient.read()) == ids
    do(client, "RPUSH list a")
    assert later.read() == [b"list", b"a"]


def test_no_idle_connection_is_closed(running, client):
    idle = running.connect()
    do(client, "CONFIG SET timeout 3600")

    advance(client, DAY)

    assert do(idle, "PING") == b"PONG"


def test_zero_does_nothing_and_the_first_jump_warns(client, capfd):
    advance(client, 0)
    assert "DEBUG ADVANCE" not in capfd.readouterr().err

    advance(client, DAY)
    advance(client, DAY)
    advance(client, 0)

    assert is_ahead(int(do(client, "TIME")[0]) * 1000, 2 * DAY)
    assert capfd.readouterr().err.count("DEBUG ADVANCE has moved") == 1


@pytest.mark.parametrize(
    ("word", "reason"),
    [
        ("-1", "milliseconds"),
        ("1.5", "milliseconds"),
        ("9" * 30, "milliseconds"),
        (101 * YEAR, "100 years"),
        ("RESET", "FLUSHALL"),
    ],
)
def test_it_refuses(client, word, reason):
    advance(client, DAY)

    with pytest.raises(Refused, match=reason):
        advance(client, word)

    assert is_ahead(int(do(client, "TIME")[0]) * 1000, DAY)


def test_a_jump_is_refused_in_a_transaction(client):
    replies = client.call_many([["MULTI"], ["DEBUG", "ADVANCE", DAY], ["EXEC"]])

    assert "transaction" in str(replies[-1][0])


def test_a_key_in_another_database_prevents_a_reset(client):
    client.call_many([["FLUSHALL"], ["SELECT", 5], ["SET", "k", "v"], ["SELECT", 0]])

    with pytest.raises(Refused, match="empty"):
        advance(client, "RESET")


def test_after_a_reset_the_server_works_on_the_real_time(running, client):
    other = running.connect()
    advance(other, YEAR)
    reset(client)

    do(other, "XGROUP CREATE s g 0 MKSTREAM")
    do(other, "XGROUP CONFIG SET s g visibility-timeout-ms 1 max-attempts 1")
    (id_,) = add(other, 1)
    poll(other)
    running.until(lambda server: server.dataset.keyspace.ledger.counts["claims_lapsed"])

    assert is_ahead(int(id_.split(b"-")[0]), 0)
    assert is_ahead(named(do(other, "XEXPLAIN s g", id_))["first-delivered"], 0)
    assert do(other, "BLPOP list 0.001") is None


def test_a_transaction_resets_although_a_poll_would_create_its_stream(running, client):
    advance(client, YEAR)
    running.connect().send("XPOLL", "s", "g", "alice", "BLOCK", 0)
    running.until_blocked(1)

    lines = "MULTI", "FLUSHALL", "DEBUG ADVANCE RESET", "EXEC"

    assert client.call_many([line.split() for line in lines])[-1] == [b"OK", b"OK"]
    assert is_ahead(int(do(client, "TIME")[0]) * 1000, 0)


def future_times(root: object, after_ms: int) -> set[str]:
    """The attributes of the server's objects that hold a time after that."""
    found, seen, left = set(), {id(root)}, [root]
    while left:
        owner = left.pop()
        if type(owner).__module__.startswith("felixresp"):
            for name in dir(owner):
                is_stored = not isinstance(getattr(type(owner), name, None), property)
                value = getattr(owner, name, 0) if is_stored and "_ms" in name else 0
                if isinstance(value, int) and after_ms < value < NEVER:
                    found.add(f"{type(owner).__name__}.{name}")
        for part in gc.get_referents(owner):
            is_code = isinstance(part, type | ModuleType | FunctionType)
            if not is_code and id(part) not in seen:
                seen.add(id(part))
                left.append(part)
    return found


@pytest.mark.slow
def test_a_reset_leaves_no_future_deadline(running, client):
    """It would stop some periodic work for as long as the jump was."""
    waiting = running.connect()
    do(client, "CONFIG SET timeout 3600 maxmemory 1gb")
    advance(client, 10 * YEAR)
    add(client, 1)
    poll(client)
    advance(client, HOUR)
    client.call("EVAL", "for i = 1, 3e6 do end", 0)
    client.call_many([["RPUSH", "l", "a"], ["BLPOP", "l", 0], ["INFO"], ["SAVE"]])
    waiting.send("BLPOP", "list", 3600)
    running.until_blocked(1)
    in_a_year = int(time.time() * 1000) + YEAR
    assert running.look(lambda server: future_times(server, in_a_year))

    reset(client)

    assert waiting.read() is None
    set_before_use = {"Committer._opened_ms", "Waiter.deadline_ms"}
    assert running.look(lambda one: future_times(one, in_a_year)) <= set_before_use


@pytest.mark.parametrize("word", [0, 1, "RESET"])
@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({}, "--durability none"),
        ({"durability": "interval 100"}, "--durability none"),
        ({"durability": "none", "enable_debug_command": "no"}, "not allowed"),
    ],
)
def test_only_a_test_server_accepts_it(settings, reason, word):
    with (
        RunningServer(MemoryStore(Settings()), **settings) as running,
        pytest.raises(Refused, match=reason),
    ):
        advance(running.connect(), word)


@pytest.mark.slow
def test_shards_refuse_it(tmp_path):
    with (
        Node(tmp_path, 2, flags=("--durability", "none")) as node,
        Wire(node.server.port) as client,
        pytest.raises(Refused, match="without shards"),
    ):
        advance(client, 1)


def test_a_server_on_postgresql_refuses_it(tmp_path, database):
    flags = *store_flags(database), "--durability", "none"
    with (
        ServerProcess.start(tmp_path, *flags) as server,
        Wire(server.port) as client,
        pytest.raises(Refused, match="PostgreSQL"),
    ):
        advance(client, 1)
