"""Behind a real PgBouncer, which is refused unless it is allowed by name."""

from __future__ import annotations

import pytest

from felixresp.storage.postgresql.connection.connecting import _SESSION
from tests.shards.nodes import Node, key_in, reserve_ports
from tests.storage.postgresql.harness import on_link
from tests.storage.postgresql.test_operators import call, stopped
from tests.support import fork_server
from tests.support.databases import pgbouncer
from tests.support.postgresql import ALONE, query
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import until
from tests.support.wire import Wire

ALLOW = f"--store-allow={ALONE[0]} proxy"


@pytest.fixture(scope="module")
def places(postgres, tmp_path_factory):
    folder = tmp_path_factory.mktemp("pooler")
    with ServerProcess.start(folder / "data") as server, Wire(server.port) as wire:
        wire.call("SET", "job", "1")
        fork_server.run("backup", server.url, f"{folder}/backup").check_returncode()
        server.terminate()
    with pgbouncer(postgres.port, "session") as port:  # That mode is its default.
        yield {"url": f"postgresql://postgres@{HOST}:{port}/postgres", "dir": folder}


@pytest.mark.parametrize(
    "command",
    [
        "--store {url} --dir {dir}/node --port {port}",
        "--store {url} --dir {dir}/node --port {port} --shards 2 --redirect-port {row}",
        "restore {dir}/backup {url}",
        "move {dir}/data {url}",
        "move {url} {dir}/moved",
        "shards list {url}",
        "shards grow {url} 2 --force",
    ],
)
def test_the_refusal_names_the_pooler(places, command) -> None:
    row, guard = reserve_ports()
    with guard:
        words = command.format(port=free_port(), row=row, **places).split()
        done = fork_server.run(*words)

    assert done.returncode == 1
    said = done.stdout + done.stderr
    assert "is a connection pooler" in said
    assert "--store-allow proxy" in said
    assert said.rstrip().endswith("give the address of the server behind it")


def test_nothing_stays_in_the_session_of_a_refused_pooler(postgres) -> None:
    names = ",".join([*_SESSION, "search_path", "synchronous_commit"])
    lenient = f"default_pool_size = 1\nignore_startup_parameters = {names}"
    left = """select name from pg_settings
        where source = 'session' and name not in ('application_name', 'client_encoding')
        union all select name from pg_prepared_statements where statement !~ 'union all'
    """
    with pgbouncer(postgres.port, "transaction", lenient) as port:
        url = f"postgresql://postgres@{HOST}:{port}/postgres"

        with pytest.raises(ConnectionRefusedError, match="--store-allow proxy"):
            on_link(url, lambda link: link.execute("set synchronous_commit = off"))

        assert query(url, left) == []


@pytest.fixture
def pooled(postgres, database):
    with pgbouncer(postgres.port, "session") as port:
        yield database.replace(f":{postgres.port}/", f":{port}/")


def test_an_allowed_proxy_gets_the_settings(pooled) -> None:
    async def look(link):
        rows = await link.fetch("select name, setting from pg_settings")
        return dict(rows), link.own_host

    settings, host = on_link(pooled, look, ["proxy"])

    assert settings["search_path"] == "felixresp"
    assert settings["application_name"] == "felixresp test 1"
    assert settings["idle_in_transaction_session_timeout"] == "10000"
    assert host == HOST


@pytest.mark.slow
def test_a_failover_in_session_mode_loses_nothing(pooled, tmp_path) -> None:
    def start():
        flags = f"--store={pooled}", ALLOW
        return ServerProcess.start(tmp_path, *flags, port=free_port())

    with start() as first, start() as second:
        assert call(first, "RPUSH", "jobs", "saved") == 1
        assert call(first, "SAVE") == b"OK"
        assert call(second, "RPUSH", "jobs", "relayed") == 2
        with stopped(first.pid):
            until(lambda: second.logged("ready on"))
            assert call(second, "RPUSH", "jobs", "later") == 3
        second.kill()

        until(lambda: call(first, "PING"))
        jobs = call(first, "LRANGE", "jobs", "0", "-1")
        assert jobs == [b"saved", b"relayed", b"later"]


@pytest.mark.slow
def test_shards_start_in_session_mode(pooled, database, tmp_path) -> None:
    with Node(tmp_path, 2, flags=(f"--store={pooled}", ALLOW)) as node:
        assert call(node.server, "SET", key_in(1, 2), "1") == b"OK"

    assert query(database, "select seq > 0 from felixresp_1.partition") == [(True,)]
