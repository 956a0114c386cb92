"""What operators and managed databases do to PostgreSQL under running servers."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.server.running import Peer
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness, on_link
from tests.storage.postgresql.messages import Message
from tests.storage.postgresql.proxy import Proxy, Verdict
from tests.support.needs import needs
from tests.support.postgresql import Postgres, execute, path_of, query, store_flags
from tests.support.server_process import ServerProcess, free_port
from tests.support.waiting import WAIT_S, until
from tests.support.wire import Lost, Refused, Wire

pytestmark = pytest.mark.slow(everywhere=True)

Start = Callable[..., ServerProcess]
STANDBYS = "synchronous_standby_names"
WAITING_COMMIT = """
from pg_stat_activity where wait_event = 'SyncRep' and query ~ 'update partition'
"""


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    with ExitStack() as stack:

        def start(url: str, *flags: str) -> ServerProcess:
            words = flags or store_flags(url)
            server = ServerProcess.start(tmp_path, *words, port=free_port())
            return stack.enter_context(server)

        yield start


@contextmanager
def stopped(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def call(server: ServerProcess, *words: str) -> object:
    """Its reply on a new connection, or None."""
    try:
        with Wire(server.port) as wire:
            return wire.call(*words)
    except Lost:
        return None


@pytest.mark.parametrize("interference", ["cancel", "no standby needed"])
def test_a_commit_is_not_answered_until_the_standby_has_it(
    start: Start, interference: str
) -> None:
    with Postgres() as primary, primary.standby("second") as standby:
        primary.set(STANDBYS, "second")
        server = start(primary.url, f"--store={primary.url}")
        with Peer(server.port) as client:
            client.call("SET", "k", "1")
            walsender = "select pid from pg_stat_replication"
            ((pid,),) = query(primary.url, walsender)
            with stopped(pid):
                client.send("SET", "k", "2")
                until(lambda: query(primary.url, f"select {WAITING_COMMIT}"))
                if interference == "cancel":
                    query(
                        primary.url, f"select pg_cancel_backend(pid) {WAITING_COMMIT}"
                    )
                    retaken = f"select {WAITING_COMMIT} and query ~ 'deposed'"
                    until(lambda: query(primary.url, retaken))
                else:
                    waited = f"select {WAITING_COMMIT} and now() - query_start > '0.2s'"
                    until(lambda: query(primary.url, waited))
                    primary.set(STANDBYS, "")
                    until(lambda: server.logged("has no synchronous standby"))
                assert not client.has_reply()
            primary.set(STANDBYS, "second")

            assert client.read() == b"OK"
        frames = "select max(seq) from felixresp.frame"
        until(lambda: query(standby.url, frames) == [(2,)])


@pytest.mark.slow
@pytest.mark.parametrize("name", ["fsync", "full_page_writes"])
def test_writes_wait_while_a_setting_is_unsafe(start: Start, name: str) -> None:
    with Postgres() as postgres:
        server = start(postgres.url)
        postgres.set(name, "off")
        until(lambda: query(postgres.url, f"show {name}") == [("off",)])
        with Peer(server.port) as client:
            with pytest.raises(Refused, match="writes can be lost"):
                client.call("ACL", "SETUSER", "ann")
            client.send("SET", "k", "v")
            until(lambda: server.logged(f"has {name} off"))
            assert not client.has_reply()
            postgres.set(name, "on")

            assert client.read() == b"OK"


@needs("pg_dump", "psql")
@pytest.mark.parametrize(
    "how", ["--single-transaction", pytest.param("--quiet", marks=pytest.mark.slow)]
)
def test_a_restore_under_running_servers_is_noticed_without_a_write(
    database: str, start: Start, how: str
) -> None:
    servers = start(database), start(database)
    call(servers[0], "SET", "k", "dumped")
    dump = subprocess.check_output([path_of("pg_dump"), "--clean", database])
    for command in ("SET k later", "SAVE", "SET k latest"):
        call(servers[0], *command.split())

    psql = [path_of("psql"), "-X", "-v", "ON_ERROR_STOP=1", how, database]
    # PostgreSQL may pick the restore to end a deadlock with a server's statement.
    until(lambda: not subprocess.run(psql, input=dump, check=False).returncode)

    until(lambda: all(call(server, "GET", "k") == b"dumped" for server in servers))
    until(lambda: call(servers[1], "SET", "after", "1"))
    for server in servers:
        assert server.process.poll() is None
        server.kill()
    assert call(start(database), "MGET", "k", "after") == [b"dumped", b"1"]


@pytest.mark.slow
def test_standbys_outlast_a_lack_of_connections(database: str, start: Start) -> None:
    name = database.rpartition("/")[2]
    execute(
        database, f"create role {name} login; grant all on database {name} to {name}"
    )
    owner, *standbys = (start(database.replace("postgres@", f"{name}@")) for _ in "abc")
    call(owner, "SET", "k", "v")
    execute(database, f"alter role {name} connection limit 1")

    owner.kill()
    until(lambda: any(server.logged("TooManyConnections") for server in standbys))
    execute(database, f"alter role {name} connection limit -1")

    until(lambda: all(call(server, "GET", "k") == b"v" for server in standbys))


def test_a_role_needs_no_more_than_a_schema_that_was_made_for_it(
    database: str, start: Start
) -> None:
    name = database.rpartition("/")[2]
    execute(database, f"create role {name} login")
    execute(database, f"create schema felixresp authorization {name}")

    server = start(database.replace("postgres@", f"{name}@"))

    assert call(server, "SET", "k", "v") == b"OK"


def test_servers_start_together_whatever_the_database_has_as_defaults(
    database: str, start: Start
) -> None:
    name = database.rpartition("/")[2]
    defaults = "default_transaction_isolation = serializable", "statement_timeout = 1"
    defaults += "lock_timeout = 1", "idle_session_timeout = 1"
    alter = f"alter database {name} set "
    execute(database, ";".join(alter + default for default in defaults))

    with ThreadPoolExecutor() as pool:
        servers = list(pool.map(start, [database] * 3))

    assert sorted(call(server, "INCR", "k") for server in servers) == [1, 2, 3]
    assert call(servers[0], "SAVE") == b"OK"


@pytest.mark.slow
def test_a_long_transaction_elsewhere_does_not_make_commits_dearer(
    database: str,
) -> None:
    harness = PostgresHarness(database, small(checkpoint_bytes=2**30))
    harness.open()
    commits = harness.store._commits
    # Only the commits' own task may use their link: a heartbeat starts it at any time.
    commits._verify = lambda: commits.link.execute("select pg_stat_force_next_flush()")

    def flush_statistics() -> None:
        commits.verify()
        harness.finish()

    def pages_of_100_commits() -> int:
        pages = """select heap_blks_hit + heap_blks_read from pg_statio_user_tables
            where relname = 'partition'"""
        flush_statistics()
        ((before,),) = query(database, pages)
        harness.add(100)
        flush_statistics()
        return query(database, pages)[0][0] - before

    async def hold_a_snapshot(other: object) -> int:
        await other.execute("set idle_in_transaction_session_timeout = 0")
        await other.execute("begin isolation level repeatable read; select 1")
        with ThreadPoolExecutor() as pool:
            pool.submit(harness.add, 1000).result()
            return pool.submit(pages_of_100_commits).result()

    usual = pages_of_100_commits()

    assert 0 < on_link(database, hold_a_snapshot) < 3 * usual
    harness.close()


@pytest.mark.parametrize(
    "change",
    [
        "update felixresp.cluster set format = 99",
        "update felixresp.record set value = set_byte(value, 0, 99)",
    ],
    ids=["tables", "records"],
)
def test_a_standby_that_cannot_read_the_format_says_so_and_never_takes_over(
    database: str, start: Start, change: str
) -> None:
    owner, standby = start(database), start(database)
    call(owner, "SAVE")
    epoch = query(database, "select epoch from felixresp.partition")

    execute(database, change)
    owner.kill()

    assert standby.process.wait(WAIT_S) == 1
    until(lambda: standby.logged("format version 99 is unknown"))
    assert query(database, "select epoch from felixresp.partition") == epoch


@pytest.mark.slow
def test_an_owner_that_is_cut_off_lets_its_idle_clients_go_and_returns_as_a_standby(
    postgres: Postgres, database: str, start: Start
) -> None:
    with Proxy(postgres.port) as proxy:
        owner, standby = start(proxy.url(database)), start(database)
        call(owner, "SET", "k", "old")
        with Wire(owner.port) as reader, Wire(owner.port) as subscriber:
            subscriber.call("SUBSCRIBE", "news")
            reader.send("XREAD", "BLOCK", 0, "STREAMS", "jobs", "$")
            until(lambda: b"blocked_clients:1" in call(owner, "INFO", "clients"))

            proxy.partitioned = True
            proxy.silence_all()

            for client in (reader, subscriber):
                with pytest.raises(Lost):
                    client.read()
        until(lambda: call(standby, "SET", "k", "new"))
        assert call(owner, "GET", "k") is None  # Disconnected, not answered.
        proxy.partitioned = False
        until(lambda: owner.logged("standing by"))
        assert call(owner, "GET", "k") == b"new"


@pytest.mark.slow
def test_an_owner_that_cannot_commit_gives_up_its_lease(
    postgres: Postgres, database: str, start: Start
) -> None:
    """Its heartbeats would still get through."""
    failing = False

    def cut_commits(message: Message) -> Verdict:
        commits = "update partition" in message.statement
        return Verdict.CUT if failing and commits else Verdict.PASS

    with Proxy(postgres.port, on_message=cut_commits) as proxy:
        owner, standby = start(proxy.url(database)), start(database)
        call(owner, "SET", "k", "old")
        failing = True

        assert call(owner, "SET", "k", "new") is None
        until(lambda: standby.logged("ready on"))
        assert call(standby, "GET", "k") == b"old"


@pytest.mark.slow
@pytest.mark.parametrize("in_exec", [False, True])
def test_a_read_that_fails_for_good_ends_no_process(
    postgres: Postgres, database: str, start: Start, in_exec: bool
) -> None:
    """A transaction that has changed something by then is undone."""
    failing = False

    def cut_reads(data: bytes, from_server: bool) -> bool:
        return failing and not from_server and b"payloads" in data

    with Proxy(postgres.port, cut_reads) as proxy:
        url = proxy.url(database)
        server = start(url)
        with Wire(server.port) as client:
            adds = [("XADD", "s", f"{n}-0", "f", "v") for n in range(1, 300)]
            client.call_many(adds)
        server.terminate()
        server = start(url)  # It has no entry in memory.
        failing = True
        with Wire(server.port) as client:
            if in_exec:
                client.call_many([("MULTI",), ("SET", "k", "v"), ("XDEL", "s", "7-0")])
                with pytest.raises(Lost):
                    client.call("EXEC")
            else:
                with pytest.raises(Refused, match="nothing was changed"):
                    client.call("XDEL", "s", "7-0")
        failing = False

        until(lambda: call(server, "XLEN", "s") == len(adds))
        assert call(server, "EXISTS", "k") == 0


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_standby_that_is_asked_to_stop_leaves_with_status_0(
    database: str, start: Start, number: signal.Signals
) -> None:
    _, standby = start(database), start(database)

    standby.process.send_signal(number)

    assert standby.process.wait(WAIT_S) == 0
    assert query(database, "select count(*) from felixresp.node") == [(1,)]


def test_a_stop_sends_its_last_frame_for_the_standby_to_follow(
    database: str, start: Start
) -> None:
    """An ack has moved the other job's deadline, which only a stop journals."""
    primary, standby = start(database), start(database)
    with Wire(primary.port) as wire:
        wire.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
        first, second = (wire.call("XADD", "s", "*", "n", n) for n in "12")
        wire.call("XREADGROUP", "GROUP", "g", "a", "STREAMS", "s", ">")
        until(lambda: wire.call("XPENDING", "s", "g", "IDLE", 50, "-", "+", 1))
        wire.call("XACK", "s", "g", first)
        until(lambda: query(database, "select count(*) from felixresp.node") == [(2,)])
        ((acked_seq,),) = query(database, "select seq from felixresp.partition")
        with stopped(standby.pid):
            assert primary.terminate() == 0
            frames = query(database, "select seq from felixresp.frame")

    assert (acked_seq + 1,) in frames
    assert second in until(lambda: call(standby, "XPENDING", "s", "g"))
