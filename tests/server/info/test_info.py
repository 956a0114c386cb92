"""What INFO and CLIENT LIST tell, beside a real redis-server where one is there."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest

from conformance import servers
from felixresp.config import Settings
from felixresp.server.info.clients import ClientBuffers
from felixresp.server.server import Server
from tests.server.running import Peer, RunningServer, journal_store
from tests.support.memory_store import Deferred, MemoryStore
from tests.support.needs import REFERENCE_REDIS, require
from tests.support.waiting import Deadline, until
from tests.support.wire import Refused, Wire

pytestmark = pytest.mark.slow(everywhere=True)

SECTIONS = ("server", "clients", "memory", "persistence", "stats", "replication", "cpu")


@pytest.fixture
def real_port() -> Iterator[int]:
    """A new one for each test: CONFIG RESETSTAT does not make Redis forget all."""
    require(REFERENCE_REDIS)
    path = servers.authority()
    with servers.redis(path) as target:
        yield target.port


def info(client: Wire, *sections: str) -> dict[str, str]:
    lines = client.call("INFO", *sections).decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


def shown(client: Wire, names: Sequence[str]) -> Mapping[str, str]:
    fields = info(client)
    return {name: fields[name] for name in names}


def both(running: RunningServer, real_port: int) -> tuple[Peer, Peer]:
    """A client of each server, which have counted nothing yet."""
    ours, real = running.connect(), Peer(real_port)
    for client in (ours, real):
        client.call("FLUSHALL")
        client.call("CONFIG", "RESETSTAT")
    return ours, real


def test_fields_stand_in_the_order_of_redis(
    running: RunningServer, real_port: int
) -> None:
    ours, real = both(running, real_port)

    for section in SECTIONS:
        here, there = info(ours, section), info(real, section)
        assert [name for name in here if name in there] == [
            name for name in there if name in here
        ]


def test_what_does_not_happen_here_reads_as_in_a_new_redis(
    running: RunningServer, real_port: int
) -> None:
    # What Redis samples now and then, or finds slow, would depend on the moment.
    redis = Peer(real_port)
    redis.call("DEBUG", "PAUSE-CRON", 1)
    redis.call("CONFIG", "SET", "slowlog-log-slower-than", -1)
    ours, real = (info(client) for client in both(running, real_port))
    redis.call("DEBUG", "PAUSE-CRON", 0)  # Else it would not stop when it is told to.
    # These are measured, here or there, and may happen to be 0.
    for name in ("uptime_in_seconds", "used_memory_dataset", "mem_fragmentation_bytes"):
        del ours[name]

    constant = [name for name, value in ours.items() if value in {"0", "0.00", "-1"}]
    differing = {name for name in constant if real.get(name, ours[name]) != ours[name]}
    # That Redis has a Lua and a backlog.
    assert differing == {
        "used_memory_functions",
        "used_memory_lua",
        "used_memory_scripts",
        "used_memory_vm_eval",
        "used_memory_vm_functions",
        "used_memory_vm_total",
        "repl_backlog_size",
    }


def test_bytes_are_counted_as_redis_counts_them(
    running: RunningServer, real_port: int
) -> None:
    for client in both(running, real_port):
        before = info(client, "stats")
        sent = client.call("INFO", "stats")
        after = info(client, "stats")

        def more(name: str) -> int:
            return int(after[name]) - int(before[name])  # noqa: B023

        request = b"*2\r\n$4\r\nINFO\r\n$5\r\nstats\r\n"
        assert more("total_net_input_bytes") == 2 * len(request)
        # The first two replies had left by then, and of each the head and the end.
        first = len(f"${len(sent)}\r\n\r\n") + len(sent)
        assert abs(more("total_net_output_bytes") - 2 * first) < 50


def test_bytes_of_clients_that_are_gone_stay_counted(running: RunningServer) -> None:
    client, other = running.connect(), running.connect()
    other.call("SET", "a", b"x" * 100_000)
    other.call("GET", "a")
    other._connection.disconnect()
    running.until(lambda server: len(server.connections()) == 1)

    counted = info(client, "stats")
    assert int(counted["total_net_input_bytes"]) > 100_000
    assert int(counted["total_net_output_bytes"]) > 100_000

    client.call("CONFIG", "RESETSTAT")
    counted = info(client, "stats")
    assert int(counted["total_net_input_bytes"]) < 1000
    assert int(counted["total_net_output_bytes"]) < 1000


@pytest.mark.slow
def test_a_reply_that_nobody_reads_has_not_been_sent(running: RunningServer) -> None:
    client, slow = running.connect(), running.connect_raw(4096)
    size_bytes = 20_000_000
    client.call("SET", "a", b"x" * size_bytes)
    client.call("CONFIG", "RESETSTAT")

    slow.sendall(b"GET a\r\n")
    running.until_processed(2)
    before = int(info(client, "stats")["total_net_output_bytes"])
    assert before < size_bytes
    left = size_bytes
    while left > 0:
        left -= len(slow.recv(1 << 20))

    assert int(info(client, "stats")["total_net_output_bytes"]) >= size_bytes


def test_rates_are_of_the_time_since_somebody_asked(running: RunningServer) -> None:
    client = running.connect()
    clock = running.server.clock
    info(client, "stats")
    client.call("SET", "a", b"x" * 1024 * 1000)
    ns = clock.ns
    running.look(lambda _: setattr(clock, "ns", lambda: ns() + 10 * 10**9))

    kbps = float(info(client, "stats")["instantaneous_input_kbps"])

    assert 50 < kbps < 101  # It was 1000 KiB, in 10 seconds and what the test took.


def test_keys_that_expired_are_counted(running: RunningServer, real_port: int) -> None:
    for client in both(running, real_port):
        for number in range(3):
            client.call("SET", number, 1, "PX", 1)
        client.call("SET", "stays", 1)
        client.call("DEL", "stays")
        until(lambda client=client: not client.call("DBSIZE"))

        assert info(client, "stats")["expired_keys"] == "3"
        client.call("CONFIG", "RESETSTAT")
        assert info(client, "stats")["expired_keys"] == "0"


def test_expired_keys_stay_counted_after_a_reload(running: RunningServer) -> None:
    client = running.connect()
    client.call("SET", "a", 1, "PX", 1)
    until(lambda: not client.call("DBSIZE"))

    client.call("DEBUG", "RELOAD")

    assert info(client, "stats")["expired_keys"] == "1"


def test_the_mean_time_until_keys_expire(
    running: RunningServer, real_port: int
) -> None:
    for client in both(running, real_port):
        client.call("SET", "a", 1, "EX", 1000)
        client.call("SET", "b", 1, "EX", 1000)
        client.call("SET", "c", 1)
        until(lambda client=client: mean_ttl(client))  # Redis looks now and then.
        assert 900_000 < mean_ttl(client) <= 1_000_000
    client = running.connect()
    client.call("SET", "d", 1, "PX", 1)
    until(lambda: client.call("DBSIZE") <= 3)
    client.call("PERSIST", "b")
    client.call("EXPIRE", "a", 3000)
    client.call("RENAME", "a", "c")
    client.call("SET", "e", 1, "EX", 1000)
    assert 1_900_000 < mean_ttl(client) <= 2_000_000
    client.call("DEL", "c", "e")
    assert mean_ttl(client) == 0


def mean_ttl(client: Wire) -> int:
    return int(info(client, "keyspace")["db0"].split("avg_ttl=")[1].split(",")[0])


def test_the_largest_buffers_are_told(running: RunningServer) -> None:
    client, other = running.connect(), running.connect_raw()
    other.sendall(b"*2\r\n$3\r\nGET\r\n$50000\r\n" + b"x" * 40_000)
    name = "client_recent_max_input_buffer"
    until(lambda: int(info(client, "clients")[name]) >= 40_000)


def test_the_journal_grows_until_a_checkpoint(tmp_path: Path) -> None:
    with RunningServer(journal_store(tmp_path)) as running:
        client = running.connect()
        client.call("SET", "a", b"x" * 100_000)
        assert int(info(client, "persistence")["aof_current_size"]) > 100_000
        client.call("SAVE")
        assert info(client, "persistence")["aof_current_size"] == "0"


def test_commits_are_timed_until_they_are_durable(tmp_path: Path) -> None:
    late = MemoryStore(Settings(), deferred=Deferred(ticks=2))
    for store in (journal_store(tmp_path), late):
        with RunningServer(store) as running:
            client = running.connect()
            before = int(info(client, "persistence")["commits"])
            for number in range(5):
                client.call("SET", "a", number)
            told = info(client, "persistence")

            assert int(told["commits"]) - before == 5
            assert int(told["commits_usec"]) > 0
            assert told["commits_within_usec"].endswith(f"={told['commits']}")
            client.call("CONFIG", "RESETSTAT")
            assert info(client, "persistence")["commits"] == "0"


def test_who_watches_and_waits_is_counted(
    running: RunningServer, real_port: int
) -> None:
    names = ("watching_clients", "total_watched_keys", "clients_in_timeout_table")
    for client, port in zip(
        both(running, real_port), (running.port, real_port), strict=True
    ):
        first, second, waiting = Peer(port), Peer(port), Peer(port)
        first.call("WATCH", "a", "b")
        second.call("WATCH", "b", "c")
        waiting.send("XREAD", "BLOCK", 60_000, "STREAMS", "s", "$")
        until(lambda client=client: info(client)["blocked_clients"] == "1")

        assert list(shown(client, names).values()) == ["2", "3", "1"]
        first.call("UNWATCH")
        assert list(shown(client, names).values()) == ["1", "2", "1"]
        first.send("XREAD", "BLOCK", 0, "STREAMS", "s", "$")
        until(lambda client=client: info(client)["blocked_clients"] == "2")
        assert info(client)["clients_in_timeout_table"] == "1"
        for peer in (first, second, waiting):
            peer._connection.disconnect()


def test_who_sends_too_much_is_counted() -> None:
    with RunningServer(
        MemoryStore(Settings()), client_query_buffer_limit=1 << 20
    ) as running:
        client, flooding = running.connect(), running.connect_raw()
        flooding.sendall(b"XREAD BLOCK 0 STREAMS s $\r\n")
        running.until_blocked(1)
        with suppress(OSError):
            flooding.sendall(b"PING\r\n" * 1_000_000)
        running.until_blocked(0)

        name = "client_query_buffer_limit_disconnections"
        assert info(client, "stats")[name] == "1"
        client.call("CONFIG", "RESETSTAT")
        assert info(client, "stats")[name] == "0"


def test_memory_of_the_machine(running: RunningServer, real_port: int) -> None:
    ours, real = (info(client, "memory") for client in both(running, real_port))

    assert ours["total_system_memory"] == real["total_system_memory"]
    pages = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    assert int(ours["total_system_memory"]) == pages


def described(client: Peer, other: Peer) -> dict[str, str]:
    """What the client is told of the other."""
    for line in client.call("CLIENT", "LIST").decode().splitlines():
        fields = dict(field.split("=", 1) for field in line.split())
        if fields["addr"].endswith(f":{other.local_port}"):
            return fields
    raise AssertionError(other.local_port)


INPUT = ("qbuf", "argv-mem", "multi-mem", "tot-net-in", "tot-net-out", "tot-cmds")


def test_what_clients_sent_and_got_is_that_of_redis(
    running: RunningServer, real_port: int
) -> None:
    sent = (  # Each is followed by so many replies.
        (b"", 0),
        (b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$10\r\nabc", 0),
        (b"d" * 7 + b"\r\n", 1),
        (b"PING\r\n" * 300, 300),
        (b"GET a\r\n", 1),
        (b"XREAD BLOCK 0 STREAMS s 0\r\n", 0),
        (b"PING\r\n" * 100, 0),
    )
    told: list[list[list[str]]] = []
    for port in (running.port, real_port):
        client, other = Peer(port), Peer(port)
        client.call("FLUSHALL")
        seen = []
        arrived = int(described(client, other)["tot-net-in"])
        for data, replies in sent:
            other._connection._sock.sendall(data)
            arrived += len(data)
            for _ in range(replies):
                other.read()
            deadline = Deadline()
            while (fields := described(client, other))["tot-net-in"] != str(arrived):
                deadline.check()
            seen.append([fields[name] for name in INPUT])
        told.append(seen)
        client._connection.disconnect()
        other._connection.disconnect()

    assert told[0] == told[1]


def test_a_client_sees_itself_as_in_redis(
    running: RunningServer, real_port: int
) -> None:
    told = []
    for port in (running.port, real_port):
        client = Peer(port)
        client.call("PING")
        line = client.call("CLIENT", "INFO").decode()
        fields = dict(field.split("=", 1) for field in line.split())
        many = client.call_many([["PING"], ["CLIENT", "INFO"], ["PING"]])[1].decode()
        later = dict(field.split("=", 1) for field in many.split())
        told.append([*(fields[n] for n in INPUT), later["qbuf"], later["tot-cmds"]])
        client._connection.disconnect()

    assert told[0] == told[1]


def test_memory_of_a_client_has_all_that_waits(running: RunningServer) -> None:
    client, other = running.connect(), running.connect()

    def size() -> int:
        return int(described(client, other)["tot-mem"])

    empty = size()
    other._connection._sock.sendall(b"*2\r\n$3\r\nGET\r\n$500000\r\n" + b"x" * 400_000)
    until(lambda: size() >= empty + 400_000)
    other._connection._sock.sendall(b"x" * 100_000 + b"\r\n")
    other.read()
    assert size() < empty + 1000

    other.call("MULTI")
    other.call("SET", "a", b"x" * 100_000)
    assert size() > empty + 100_000
    assert int(info(client, "memory")["mem_clients_normal"]) > size()


def test_who_sends_a_request_too_long_is_counted() -> None:
    with RunningServer(
        MemoryStore(Settings()), client_query_buffer_limit=1 << 20
    ) as running:
        client, flooding = running.connect(), running.connect_raw()
        with suppress(OSError):
            flooding.sendall(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$2000000\r\n")
            flooding.sendall(b"x" * 2_000_000)
        running.until(lambda server: len(server.connections()) == 1)

        name = "client_query_buffer_limit_disconnections"
        assert info(client, "stats")[name] == "1"


def test_slow_commands_are_summed_up(running: RunningServer, real_port: int) -> None:
    def stats_with(client, count, *sleeps) -> dict[str, str]:
        """Tried again where a busy machine made another command slow."""

        def attempt() -> dict[str, str]:
            client.call("CONFIG", "RESETSTAT")
            for seconds in sleeps:
                client.call("DEBUG", "SLEEP", seconds)
            client.call("SLOWLOG", "RESET")
            fields = info(client, "stats")
            return fields if fields["slowlog_commands_count"] == count else {}

        return until(attempt)

    for client in both(running, real_port):
        fields = stats_with(client, "2", "0.02", "0.03")

        longest_ms = float(fields["slowlog_commands_time_ms_max"])
        assert longest_ms >= 30
        assert float(fields["slowlog_commands_time_ms_sum"]) >= longest_ms + 20
        assert float(stats_with(client, "0")["slowlog_commands_time_ms_sum"]) == 0


def test_config_knows_the_old_name_of_replicaof(
    running: RunningServer, real_port: int
) -> None:
    ours, real = both(running, real_port)

    assert (
        ours.call("CONFIG", "GET", "slaveof")
        == real.call("CONFIG", "GET", "slaveof")
        == [b"slaveof", b""]
    )


READS = (  # The key a is a string, s a stream with a group, and there is no b.
    "GET a", "GET b", "GET s", "SET a 1", "SET b 1", "SET a 1 GET", "SET b 1 GET",
    "SETNX a 1", "GETSET a 1", "GETSET b 1", "GETEX a", "GETEX b", "GETDEL a",
    "APPEND b 1", "INCR a", "STRLEN a", "GETRANGE b 0 1", "MGET a b s a", "MSET a 1",
    "EXISTS a b a", "TOUCH a b", "TYPE a", "TYPE b", "TTL a", "PTTL b", "DUMP a",
    "DUMP b", "EXPIRE a 100", "PERSIST a", "DEL a b", "RENAME a b", "COPY a b",
    "COPY b a", "OBJECT ENCODING a", "OBJECT ENCODING b", "MEMORY USAGE a", "SCAN 0",
    "WATCH a b", "XADD s * f v", "XADD b * f v", "XLEN s", "XLEN b", "XLEN a",
    "XRANGE s - +", "XRANGE b - +", "XRANGE s x +", "XACK s g 1-1", "XACK b g 1-1",
    "XACK s g x", "XACK s h 1-1", "XPENDING s g", "XPENDING b g", "XCLAIM s g c 0 1-1",
    "XAUTOCLAIM s g c 0 0", "XINFO STREAM s", "XINFO GROUPS b", "XDEL s 1-1",
    "XTRIM s MAXLEN 0", "XGROUP SETID s g 0", "XACKDEL s g IDS 1 1-1",
    "XREADGROUP GROUP g c STREAMS b >", "XREADGROUP GROUP h c STREAMS s >",
)  # fmt: skip


def hits_and_misses(client: Wire, line: str) -> tuple[int, int]:
    client.call("FLUSHALL")
    client.call("SET", "a", 5)
    client.call("XADD", "s", "1-1", "f", "v")
    client.call("XGROUP", "CREATE", "s", "g", 0)
    client.call("CONFIG", "RESETSTAT")
    with suppress(Refused):
        client.call(*line.split())
    fields = info(client, "stats")
    return int(fields["keyspace_hits"]), int(fields["keyspace_misses"])


@pytest.mark.slow
def test_keys_that_are_read_count_as_in_redis(real_port: int) -> None:
    with RunningServer(
        MemoryStore(Settings()), group_mode="redis", group_auto_create="no"
    ) as running:
        ours, real = running.connect(), Peer(real_port)

        for line in READS:
            assert hits_and_misses(ours, line) == hits_and_misses(real, line), line


@pytest.mark.parametrize(
    ("line", "counted"),
    [
        ("XREAD STREAMS s 0", (1, 0)),
        ("XREAD STREAMS s b 0 0", (1, 1)),
        ("XREADGROUP GROUP g c STREAMS s >", (1, 0)),
        ("XREADGROUP GROUP g c COUNT 1 NOACK STREAMS s >", (1, 0)),
        ("XREADGROUP GROUP g c STREAMS s s 0 >", (2, 0)),
    ],
)
def test_reading_counts_each_stream_once(
    running: RunningServer, line: str, counted: tuple[int, int]
) -> None:
    assert hits_and_misses(running.connect(), line) == counted


def test_hits_stay_counted_after_a_reload(running: RunningServer) -> None:
    client = running.connect()
    hits_and_misses(client, "MGET a a b")

    client.call("DEBUG", "RELOAD")

    fields = info(client, "stats")
    assert (fields["keyspace_hits"], fields["keyspace_misses"]) == ("2", "1")


def test_the_time_of_a_save_is_told(tmp_path: Path) -> None:
    with RunningServer(journal_store(tmp_path)) as running:
        client = running.connect()
        names = ("rdb_last_bgsave_time_sec", "rdb_current_bgsave_time_sec", "rdb_saves")
        assert list(shown(client, names).values()) == ["-1", "-1", "0"]
        client.call("SET", "a", 1)
        clock = running.server.clock
        ns = clock.ns

        def begin(server: Server) -> None:
            """It is seen to run; then seven seconds pass."""
            server.dataset.begin_save()
            server.dataset.store.tick(clock.now_ms())
            clock.ns = lambda: ns() + 7 * 10**9

        running.look(begin)
        running.until(lambda server: not server.dataset.store.saving)

        assert list(shown(client, names).values()) == ["7", "-1", "1"]


def test_turns_and_the_time_of_commands_are_summed_up(running: RunningServer) -> None:
    client = running.connect()
    client.call("CONFIG", "RESETSTAT")
    for _ in range(10):
        client.call("PING")
    client.call_many([["MULTI"], ["DEBUG", "SLEEP", "0.02"], ["EXEC"]])

    # One INFO has both: of two, the second would count the time that the first took.
    fields = info(client, "stats", "commandstats")
    spent = calls_us(fields)
    assert int(fields["eventloop_cycles"]) >= 12
    # What EXEC ran counts once, not with EXEC again.
    assert 20_000 <= int(fields["eventloop_duration_cmd_sum"]) < spent - 19_000


def calls_us(fields: dict[str, str]) -> int:
    """Of all commands, and EXEC too."""
    lines = [line for name, line in fields.items() if name.startswith("cmdstat_")]
    return sum(int(line.split("usec=")[1].split(",")[0]) for line in lines)


def test_many_clients_are_counted_at_once_and_measured_once_a_second(
    running: RunningServer,
) -> None:
    client, others = running.connect(), [running.connect_raw() for _ in range(100)]
    client.call("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    client.call("XGROUP", "CREATE", "s", "h", 0)
    others[0].sendall(b"XREADGROUP GROUP g c BLOCK 60000 STREAMS s >\r\n")
    others[1].sendall(b"XREADGROUP GROUP h c BLOCK 0 STREAMS s >\r\n")
    others[2].sendall(b"XREAD BLOCK 0 STREAMS s t $ $\r\n")
    others[3].sendall(b"SUBSCRIBE a b\r\n")
    names = "blocked_clients", "clients_in_timeout_table", "pubsub_clients"
    names += ("total_blocking_keys_on_nokey",)
    until(lambda: info(client)["connected_clients"] == "101")
    until(lambda: "".join(shown(client, names).values()) == "3111")

    connections, buffers = Mock(), ClientBuffers()
    connections.return_value = running.look(lambda server: server.connections())
    for now_ms, visits in (5000, 1), (5999, 1), (6000, 2):
        buffers.update(connections, now_ms)
        assert connections.call_count == visits

    for at, counts in enumerate(["2011", "1010", "0010", "0000"]):
        others[at].close()
        running.until(lambda server, at=at: server.connected == 100 - at)
        assert "".join(shown(client, names).values()) == counts
