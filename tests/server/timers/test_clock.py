"""The system's clock jumps: IDs only rise, claims and waits do not notice."""

from __future__ import annotations

import time
from itertools import count
from pathlib import Path

import pytest

from felixresp.clock import SystemClock
from felixresp.config import Settings
from tests.server.running import Peer, RunningServer, journal_store
from tests.support.memory_store import MemoryStore
from tests.support.waiting import until
from tests.support.wire import entry_ids

HOUR_MS = 3_600_000


class Jump:
    """Puts the system's clock ahead, or back, of what it is."""

    def __init__(self, running: RunningServer) -> None:
        self.ms = 0
        running.server.clock.wall_ns = lambda: time.time_ns() + self.ms * 10**6

    def to(self, ms: int, client: Peer) -> None:
        """The client has seen it: a clock is read once a millisecond."""
        before_s = int(client.call("TIME")[0])
        far_s = (ms - self.ms) / 2000
        self.ms = ms
        until(lambda: abs(int(client.call("TIME")[0]) - before_s) >= abs(far_s))


@pytest.fixture
def jump(running: RunningServer) -> Jump:
    return Jump(running)


def test_when_the_clock_is_set_back_ids_still_rise(
    running: RunningServer, jump: Jump
) -> None:
    client = running.connect()
    first = client.call("XADD", "s", "*", "f", "v")

    jump.to(-HOUR_MS, client)

    ids = [client.call("XADD", "s", "*", "f", "v") for _ in range(3)]
    ms, seq = map(int, first.split(b"-"))
    assert ids == [b"%d-%d" % (ms, seq + n) for n in (1, 2, 3)]


@pytest.mark.parametrize("hours", [-1, 1])
def test_a_jump_ends_no_claim_and_no_wait(
    running: RunningServer, jump: Jump, hours: int
) -> None:
    client, waiter = running.connect(), running.connect()
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    id_ = client.call("XADD", "s", "*", "f", "v")
    client.call("XREADGROUP", "GROUP", "g", "alice", "STREAMS", "s", ">")
    read = ("XREADGROUP", "GROUP", "g", "bob", "BLOCK", 60_000, "STREAMS", "s", ">")
    waiter.send(*read)
    running.until_blocked(1)

    jump.to(hours * HOUR_MS, client)

    client.call("SET", "other", "v", "PX", 1)
    running.until(lambda server: server.dataset.keyspace.size(0) == 1)
    assert not waiter.has_reply()
    ((_, holder, idle_ms, _),) = client.call("XPENDING", "s", "g", "-", "+", 10)
    assert holder == b"alice"
    assert 0 <= idle_ms < HOUR_MS // 2
    second = client.call("XADD", "s", f"{2**63}-0", "f", "v")
    assert entry_ids(waiter.read()) == [second]
    assert client.call("XACK", "s", "g", id_, second) == 2


@pytest.mark.parametrize("hours", [-1, 1])
def test_a_deadline_is_told_in_the_time_that_the_clock_shows_now(
    running: RunningServer, jump: Jump, hours: int
) -> None:
    """Also after the machine was suspended, which only the system's clock counts."""
    client = running.connect()
    client.call("XADD", "s", "*", "f", "v")
    jump.to(hours * HOUR_MS, client)

    [[id_, _, meta]] = client.call("XPOLL", "s", "g", "alice", "VISIBILITY", 20_000)
    explained = client.call("XEXPLAIN", "s", "g", id_)
    described = client.call("XGROUP", "DESCRIBE", "s", "g")
    now_ms = int(client.call("TIME")[0]) * 1000

    for told, name in (
        (meta, b"deadline"),
        (explained, b"until"),
        (described, b"next-deadline"),
    ):
        left_ms = told[told.index(name) + 1] - now_ms
        assert 0 < left_ms < HOUR_MS // 2, name


def named(reply: list) -> dict:
    return dict(zip(reply[::2], reply[1::2], strict=True))


def fail_a_job(client: Peer, *options: str | int) -> bytes:
    id_ = client.call("XADD", "s", "*", "f", "v")
    client.call("XPOLL", "s", "g", "alice")
    assert client.call("XNACK", "s", "g", options[0], "IDS", 1, id_, *options[1:]) == 1
    return id_


@pytest.mark.parametrize("hours", [-1, 1])
def test_past_times_are_told_in_the_time_that_the_clock_shows_now(
    running: RunningServer, jump: Jump, hours: int
) -> None:
    client = running.connect()
    jump.to(hours * HOUR_MS, client)
    before_ms = int(client.call("TIME")[0]) * 1000 - 1000

    dead = fail_a_job(client, "FATAL")
    fail_a_job(client, "FAIL", "DELAY", 60_000)
    held = client.call("XADD", "s", "*", "f", "v")
    client.call("XPOLL", "s", "g", "alice")

    listed = named(client.call("XDLQ", "LIST", "s", "g")[0])
    scanned = named(client.call("XDLQ", "SCAN", "s", "g", 0)[2][0])
    times = {
        (command, name): row[name]
        for command, row in {"LIST": listed, "SCAN": scanned}.items()
        for name in (b"first-delivered", b"dead-at")
    }
    for command in (
        "XDLQ REASONS s g",
        "XDLQ REASONS s g BYPATTERN",
        "XGROUP RETRIES s g",
    ):
        row = named(client.call(*command.split())[0])
        times |= {(command, name): row[name] for name in (b"first", b"last")}
    for id_ in dead, held:
        explained = named(client.call("XEXPLAIN", "s", "g", id_))
        times[id_, "first-delivered"] = explained[b"first-delivered"]
        times[id_, "began"] = named(explained[b"history"][0])[b"began"]

    group = named(named(client.call("XINFO", "STREAM", "s", "FULL"))[b"groups"][0])
    consumer = named(group[b"consumers"][0])
    times |= {name: consumer[name] for name in (b"seen-time", b"active-time")}
    times["the group's PEL"] = group[b"pending"][-1][2]
    times["the consumer's PEL"] = consumer[b"pending"][-1][1]

    after_ms = int(client.call("TIME")[0]) * 1000 + 2000
    assert [name for name, ms in times.items() if not before_ms <= ms < after_ms] == []


@pytest.mark.parametrize("hours", [-1, 1])
def test_dead_letters_are_chosen_by_the_time_that_the_clock_shows_now(
    running: RunningServer, jump: Jump, hours: int
) -> None:
    client = running.connect()
    jump.to(hours * HOUR_MS, client)
    ids = [fail_a_job(client, "FATAL") for _ in range(2)]
    now_ms = int(client.call("TIME")[0]) * 1000
    first, last = (
        named(row)[b"dead-at"] for row in client.call("XDLQ", "LIST", "s", "g")
    )

    def count(*filters: str | int) -> int:
        listed = client.call("XDLQ", "LIST", "s", "g", *filters)
        counted = client.call("XDLQ", "REDRIVE", "s", "g", "ALL", *filters, "DRYRUN")
        assert counted == len(listed)
        return counted

    def scan(cursor: bytes) -> tuple[bytes, bytes]:
        cursor, _, [row] = client.call("XDLQ", "SCAN", "s", "g", cursor, "COUNT", 1)
        return cursor, named(row)[b"id"]

    assert count("SINCE", now_ms - HOUR_MS // 2, "UNTIL", now_ms + HOUR_MS // 2) == 2

    # The tools pass a dead-at back as a bound and in a cursor, so it must be exact.
    assert count("SINCE", first, "UNTIL", last + 1) == 2
    assert count("UNTIL", first) == count("SINCE", last + 1) == 0
    cursor, newest = scan(b"0")
    assert (cursor, newest) == (b"1-%d-%b" % (last, ids[1]), ids[1])
    assert scan(cursor)[1] == ids[0]


@pytest.mark.parametrize("hours", [-1, 1])
def test_a_copy_keeps_its_times_on_a_server_with_another_clock(
    hours: int,
) -> None:
    def check(running: RunningServer, key: str) -> None:
        client = running.connect()
        letter = named(client.call("XDLQ", "LIST", key, "g")[0])
        retry = named(client.call("XEXPLAIN", key, "g", retried))
        group = named(named(client.call("XINFO", "STREAM", key, "FULL"))[b"groups"][0])
        now_ms = time.time_ns() // 10**6
        offsets_ms = [
            letter[b"dead-at"] - now_ms,
            named(client.call("XEXPLAIN", key, "g", dead))[b"history"][0][3] - now_ms,
            retry[b"first-delivered"] - now_ms,
            retry[b"until"] - now_ms - 2 * HOUR_MS,
            named(group[b"consumers"][0])[b"seen-time"] - now_ms,
        ]
        assert [round(ms / HOUR_MS) for ms in offsets_ms] == [0] * 5
        assert client.call("XADD", key, *idempotent) == added

        # No reply has the age of an idempotent ID, which decides when the ID expires.
        server = running.server
        producers = server.dataset.keyspace.stream(0, key.encode()).producers
        [tracked] = producers.history().tracked
        assert abs(server.clock.now_ms() - tracked.since_ms) < HOUR_MS // 2

    # This server starts with a wrong clock, which is then corrected.
    clock = SystemClock(wall_ns=lambda: time.time_ns() - hours * HOUR_MS * 10**6)
    idempotent = "IDMP", "producer", "once", "*", "f", "v"
    with (
        RunningServer(MemoryStore(Settings()), clock) as corrected,
        RunningServer(MemoryStore(Settings())) as other,
    ):
        client, other_client = corrected.connect(), other.connect()
        clock.wall_ns = time.time_ns
        until(lambda: abs(int(client.call("TIME")[0]) - time.time()) < 1800)
        dead = fail_a_job(client, "FATAL")
        retried = fail_a_job(client, "FAIL", "DELAY", 2 * HOUR_MS)
        client.call("XCFGSET", "s", "IDMP-DURATION", 1800)
        added = client.call("XADD", "s", *idempotent)

        other_client.call("RESTORE", "s", 0, client.call("DUMP", "s"))
        check(other, "s")
        client.call("RESTORE", "restored", 0, other_client.call("DUMP", "s"))
        check(corrected, "restored")
        client.call("COPY", "s", "copied")
        check(corrected, "copied")


def test_time_does_not_go_back_after_a_waiter_was_served(
    running: RunningServer,
) -> None:
    readings = count()
    client, waiter = running.connect(), running.connect()
    client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
    waiter.send("XREADGROUP", "GROUP", "g", "a", "BLOCK", 0, "STREAMS", "s", ">")
    running.until_blocked(1)
    running.server.clock.ns = lambda: time.monotonic_ns() + next(readings) * 10**6

    add = ("XADD", "s", "1-1", "f", "v")
    _, (_, taken, _) = client.call_many([add, ("XAUTOCLAIM", "s", "g", "b", 0, 0)])

    assert taken == [[b"1-1", [b"f", b"v"]]]


def test_who_comes_after_a_long_command_has_the_time_after_it(
    running: RunningServer,
) -> None:
    readings = count()
    server, clients = running.server, [running.connect() for _ in range(2)]
    for client in clients:
        client.call("PING")

    def late_ns() -> int:  # everything takes two milliseconds
        return time.monotonic_ns() + next(readings) * 2 * 10**6

    with running.stopped():  # one turn for both
        server.clock.ns = server.clock.wall_ns = server._clock_ns = late_ns
        for client in clients:
            client.send("TIME")

    first, second = (client.read() for client in clients)
    assert first != second


def test_keys_expire_by_the_clock_as_it_is(running: RunningServer, jump: Jump) -> None:
    client = running.connect()
    client.call("SET", "k", "v", "EX", 1800)

    jump.to(-HOUR_MS, client)
    assert client.call("TTL", "k") > 5000
    jump.to(HOUR_MS, client)

    assert client.call("GET", "k") is None


def test_a_clean_restart_on_a_clock_that_was_set_back_keeps_what_was_claimed(
    tmp_path: Path,
) -> None:
    ahead = SystemClock(wall_ns=lambda: time.time_ns() + HOUR_MS * 10**6)
    with RunningServer(journal_store(tmp_path), ahead) as running:
        client = running.connect()
        client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
        ids = [client.call("XADD", "s", "*", "f", "v") for _ in range(3)]
        client.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")

    with RunningServer(journal_store(tmp_path)) as running:
        client = running.connect()
        rows = client.call("XPENDING", "s", "g", "-", "+", 10)
        assert len(rows) == 3
        assert max(row[2] for row in rows) < HOUR_MS  # idle since the restart
        assert client.call("XINFO", "CONSUMERS", "s", "g")[0][5] == 0
        assert client.call("XREADGROUP", "GROUP", "g", "d", "STREAMS", "s", ">") is None
        assert client.call("XACK", "s", "g", *ids) == 3
        assert client.call("XADD", "s", "*", "f", "v") > ids[-1]


def test_what_happened_is_counted_when_a_minute_is_over(running: RunningServer) -> None:
    client = running.connect()
    client.call("XADD", "s", "*", "f", "v")
    minute_ns = 60 * 10**9

    running.server.clock.ns = lambda: time.monotonic_ns() + minute_ns
    client.call("XREAD", "BLOCK", 1, "STREAMS", "none", "$")  # This ends by the timer.

    running.until(lambda server: not server.dataset.keyspace.ledger.rates.moved)
    overview = client.call("XOVERVIEW", "HOUR")
    assert sum(overview[overview.index(b"added-hour") + 1]) == 1


def test_a_commit_amid_a_pipeline_is_no_time_of_the_next_command() -> None:
    class Slow(MemoryStore):
        took_ns = 0

        def submit(self, batch):
            self.took_ns += HOUR_MS * 10**6
            return super().submit(batch)

    store = Slow(Settings())
    clock = SystemClock(lambda: store.took_ns)
    with RunningServer(store, clock) as running:
        client = running.connect()
        client.call("SET", "large", b"v" * 2**20)  # So much fills a batch.

        assert client.call_many([("COPY", "large", "copy"), ("INCR", "n")]) == [1, 1]

        assert client.call("SLOWLOG", "LEN") == 0


def test_the_commands_of_many_clients_read_the_clock_once_each() -> None:
    readings = count()
    clock = SystemClock(lambda: next(readings))
    with RunningServer(MemoryStore(Settings()), clock) as running:
        clients = [running.connect() for _ in range(100)]
        with running.stopped():
            for client in clients:
                client.send("INCR", "n")
            before = next(readings)

        assert {client.read() for client in clients} == set(range(1, 101))
        assert 100 < next(readings) - before < 150


def test_what_one_client_took_is_no_time_of_the_next() -> None:
    passed_ns = []
    clock = SystemClock(lambda: sum(passed_ns))
    clock.sleep = lambda _: passed_ns.append(HOUR_MS * 10**6)
    store = MemoryStore(Settings())
    with RunningServer(store, clock, enable_debug_command="yes") as running:
        first, slow, last = (running.connect() for _ in range(3))
        with running.stopped():
            first.send("INCR", "n")
            slow.send("DEBUG", "SLEEP", 1)
            last.send("INCR", "n")
        last.read()

        assert [line[3][0] for line in last.call("SLOWLOG", "GET")] == [b"DEBUG"]


@pytest.mark.slow(everywhere=True)
def test_many_idle_groups_leave_memory_some_at_a_time(tmp_path: Path) -> None:
    def look(server, now_ms):
        """How many have left after each step."""
        dataset, left, done = server.dataset, [], False
        while not done:
            done = dataset.evict_groups(now_ms)
            left.append(dataset.keyspace.ledger.counts["groups_evicted"])
        return left

    with RunningServer(journal_store(tmp_path)) as running:
        client = running.connect()
        made = [("XGROUP", "CREATE", key, "g", "0", "MKSTREAM") for key in range(500)]
        client.call_many([*made, ("SAVE",)])

        assert running.look(lambda s: look(s, s.now_ms)) == [0, 0, 0]
        assert running.look(lambda s: look(s, s.now_ms + HOUR_MS)) == [200, 400, 500]


@pytest.mark.parametrize("stalled", range(6))
def test_a_stall_between_two_readings_does_not_shift_the_clocks(stalled: int) -> None:
    """Stored deadlines would be early by as much for the next server."""
    readings = count()

    def read_ns() -> int:
        return 90_000_000 if next(readings) > stalled else 0

    clock = SystemClock(read_ns, read_ns)
    readings = count(stalled + 1)

    assert clock.now_ms() == clock.wall_ms()


def test_a_stall_between_two_readings_is_no_jump(running: RunningServer) -> None:
    """The deadlines in replies would be late by as much."""

    def read_with_a_stall(server) -> int:
        readings, start_ns = count(), time.time_ns()
        clock = server.clock = SystemClock(lambda: start_ns, lambda: start_ns)
        server.read_clocks()

        def read_ns() -> int:
            return start_ns + (90_000_000 if next(readings) else 0)

        clock.ns = clock.wall_ns = read_ns
        server.read_clocks()
        return server.wall_ms - server.now_ms

    assert running.look(read_with_a_stall) == 0
