"""Behind a real PgBouncer, the server and the tools say what to do."""

from __future__ import annotations

import pytest

from tests.shards.nodes import reserve_ports
from tests.support import fork_server
from tests.support.databases import pgbouncer
from tests.support.server_process import HOST, ServerProcess, free_port


@pytest.fixture(scope="module")
def places(postgres, tmp_path_factory):
    folder = tmp_path_factory.mktemp("pooler")
    with ServerProcess.start(folder / "data") as server:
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
    assert said.rstrip().endswith("give the address of the server behind it")
