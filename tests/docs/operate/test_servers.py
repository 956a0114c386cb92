"""The guides to backups, security, standbys, shards and Kubernetes do what they say.

Commands that need systemd, Kubernetes or several machines are only parsed. The clients
of standbys are in tests/libraries/test_living_server.py.
"""

from __future__ import annotations

import gzip
import re
from contextlib import ExitStack

import pytest
from redis import AuthenticationError, Redis

from felixresp.cli import flags
from felixresp.cli.secret_files import FILE_VARIABLES
from felixresp.config import VARIABLES
from tests.docs.support.commands import paste, split
from tests.docs.support.pages import Page
from tests.docs.support.rules import printed
from tests.docs.support.shell import Shell
from tests.shards.nodes import Node, shards_list
from tests.support.needs import needs
from tests.support.postgresql import ALONE, new_database, path_of, query, store_flags
from tests.support.repository import ROOT
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import until

PAGES = BACKUP, SECURITY, STANDBYS, SHARDS, KUBERNETES = [
    Page(f"operate/{name}.md")
    for name in ("backup", "security", "high-availability", "scaling-out", "kubernetes")
]
STORE = "postgresql://felix@db.example/queues"
MANIFESTS = ROOT / "examples" / "kubernetes"
needs_shell = needs("bash", "redis-cli")


@pytest.fixture(autouse=True)
def _in_an_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def ask(server, command, **login):
    with Redis(HOST, server.port, decode_responses=True, **login) as client:
        return client.execute_command(*command.split())


def add_keeper(server):
    with Redis(HOST, server.port) as admin:
        printed("keeper").create(admin, name="keeper", password="keeper-secret")


def jobs_in(directory, *more):
    with ServerProcess.start(directory, *more) as server:
        return ask(server, "XLEN mail")


def test_felixresp_takes_the_variables(tmp_path):
    text = "".join(page.text for page in PAGES)
    variables = dict(re.findall(r"(?m)^(FELIX_\w+)=(.*)", text))

    assert variables
    assert variables.keys() <= {*VARIABLES, *FILE_VARIABLES}
    for name in variables.keys() & FILE_VARIABLES:  # The file replaces the variable.
        (tmp_path / name).write_text(variables.pop(name.removesuffix("_FILE")))
        variables[name] = str(tmp_path / name)
    assert flags.read([], variables)


def test_the_manifests_have_what_the_page_names():
    files = {path.name: path.read_text() for path in MANIFESTS.glob("*.yaml")}
    commands = "".join(KUBERNETES.blocks("sh"))

    assert set(re.findall(r"apply -f (\S+)", commands)) == files.keys()
    for block in KUBERNETES.blocks("yaml"):
        lines = block.splitlines()
        assert any(all(line in text for line in lines) for text in files.values())
    for heading in "One server", "Three nodes with failover":
        secret, apply = split(*KUBERNETES.blocks("sh", heading))
        needed = re.findall(rf"{{name: {secret[4]}, key: (\w+)}}", files[apply[-1]])
        assert {word.split("=")[1] for word in secret[5:]} == set(needed)


@needs("bash", "gzip", "redis-cli")
@pytest.mark.slow
def test_an_online_backup_restores_jobs_and_users(tmp_path):
    headings = "Online backup", "Compress or upload a backup"
    with ServerProcess.start(tmp_path / "data") as server:
        add_keeper(server)
        ask(server, "XADD mail * to ann")
        blocks = [x for one in headings for x in BACKUP.blocks("sh", one)]
        paste("".join(blocks), tmp_path, server.port)

    Shell().run(BACKUP.blocks("sh", "Restore")[0].splitlines()[0])
    with ServerProcess.start(tmp_path / "restored") as server:
        assert ask(server, "XLEN mail") == 1
        assert ask(server, "PING", username="keeper", password="keeper-secret")

    packed = (tmp_path / "jobs.backup.gz").read_bytes()
    (tmp_path / "unpacked").write_bytes(gzip.decompress(packed))
    Shell().run("felixresp restore unpacked streamed")
    assert jobs_in(tmp_path / "streamed") == 1


@needs("bash", "tar")
@pytest.mark.slow
def test_an_offline_backup_goes_back_in_time(tmp_path):
    (tmp_path / "backup").mkdir()
    for block in BACKUP.blocks("sh", "Offline backup"):
        with ServerProcess.start(tmp_path / "var/lib/felixresp") as server:
            ask(server, "XADD mail * to ann")
            assert server.terminate() == 0
        paste(re.sub("systemctl .*", "", block).replace(" /", " ./"), tmp_path)

    assert jobs_in(tmp_path / "var/lib/felixresp") == 1
    assert jobs_in(tmp_path / "backup/replaced") == 2


@needs_shell
def test_passwords_are_set_and_changed(tmp_path):
    heading, names = "Network access and authentication", {}
    (line,) = SECURITY.blocks("ini", "Keep the password in a file")
    (tmp_path / "secret").write_text("SECRET\n")
    variables = {line.partition("=")[0]: str(tmp_path / "secret")}
    password = flags.read([], variables).requirepass
    sign_in = f"export REDISCLI_AUTH={password}\n"
    (generate,) = SECURITY.blocks("sh", heading)
    add, remove = SECURITY.blocks("sh", "Change another user's password")

    with ServerProcess.start(tmp_path / "data", f"--requirepass={password}") as server:
        assert len(paste(sign_in + generate, tmp_path, server.port).strip()) == 64
        SECURITY.run(heading, names, server.url)
        with names["client"] as client:
            printed("worker").create(client, name="worker", password="OLD")

        paste(sign_in + add, tmp_path, server.port)
        assert ask(server, "PING", username="worker", password="OLD")
        paste(sign_in + remove, tmp_path, server.port)
        assert ask(server, "PING", username="worker", password="NEW")
        with pytest.raises(AuthenticationError):
            ask(server, "PING", username="worker", password="OLD", retry=None)


@needs("bash", "openssl", "redis-cli")
@pytest.mark.slow
def test_the_commands_of_tls_give_a_server_that_answers(tmp_path):
    port, names = free_port(), {}
    paste(*SECURITY.blocks("sh", "Create certificates"), tmp_path, port)
    start, ping = SECURITY.blocks("sh", "Connect with TLS")
    ((_, *words),) = split(start.replace("6379", str(port)))
    words = [str(tmp_path / word) if "." in word else word for word in words]
    (code,) = SECURITY.blocks("python", "Connect with TLS")

    with ServerProcess.start(tmp_path / "data", *words):
        assert paste(ping, tmp_path, port) == "PONG\n"
        exec(code.replace("6379", str(port)), names)
        with names["client"] as client:
            assert client.ping()


@needs_shell
@pytest.mark.slow
def test_a_standby_takes_over_with_the_job_and_the_settings(tmp_path, database):
    *starts, enqueue, count = STANDBYS.blocks("sh", "Try it on one machine")
    (change,) = STANDBYS.blocks("sh", "Settings and users")
    (watch,) = STANDBYS.blocks("sh", "Monitoring")

    with ExitStack() as stack:
        first, second = (
            stack.enter_context(ServerProcess.start(tmp_path, *words[3:]))  # No port.
            for words in split("".join(starts).replace(STORE, database))
        )
        assert any("standing by" in line for line in second.lines)
        paste(enqueue + change, tmp_path, second.port)
        until(lambda: paste(watch, tmp_path, second.port) == "servers_standing_by:1\n")
        first.kill()

        until(lambda: ask(second, "PING"))  # A slow machine may need several tries.
        assert paste(count, tmp_path, second.port) == "1\n"
        assert ask(second, "INFO memory")["maxmemory"] == 2 << 30

    position, _ = STANDBYS.blocks("sql", "Promote a PostgreSQL standby")
    assert query(database, position)
    assert query(database, *STANDBYS.blocks("sql", "Monitoring")) == [(0,)]


@pytest.mark.slow
def test_the_flags_for_a_managed_postgresql_start_a_server(tmp_path, database):
    (start,) = STANDBYS.blocks("sh", "Managed PostgreSQL")
    start = re.sub(r"postgresql:[^']+", database, start).replace("0.0.0.0", HOST)
    _, *words = split(start)[-1]

    with ServerProcess.start(tmp_path, *words) as server:
        assert ask(server, "XADD mail 1-0 to ann", password="SECRET") == "1-0"


@needs("bash", "pg_dump", "psql")
@pytest.mark.slow
def test_data_moves_into_postgresql_and_through_a_dump(tmp_path, postgres, database):
    with ServerProcess.start(tmp_path / "felixresp-data") as server:
        ask(server, "XADD mail * to ann")
    (move,) = STANDBYS.blocks("sh", "Move data in and out")
    dump, restore = BACKUP.blocks("sh", "With PostgreSQL")
    dump = dump.replace(STORE, database).replace("pg_dump", path_of("pg_dump"))
    restore = restore.replace("psql", path_of("psql"))

    allow = " --store-allow " + " ".join(ALONE)
    Shell().run(move.strip().replace(STORE, database) + allow)

    with new_database(postgres) as copy:
        paste(dump + re.sub(r"postgresql:\S+", copy, restore), tmp_path)
        assert jobs_in(tmp_path, *store_flags(copy)) == 1


def use_shards(node):
    names = {}
    for heading in (
        "Clients",
        "What changes",
        "Use Celery, RQ, Sidekiq or BullMQ",
        "A queue that outgrows a core",
    ):
        SHARDS.run(heading, names, node.url)
    with names["client"], names["other"]:
        assert "ann" in str(names["jobs"])
        assert names["client"].xpending("jobs:{2}", "workers")["pending"] == 1

    (code,) = SHARDS.blocks("python", "Cluster clients")
    code = code.replace("7000, 7008", f"{node.shard_port(0)}, {node.shard_port(8)}")
    exec(re.sub(r"queue\d\.example", HOST, code).replace('"SECRET"', "None"), names)
    with names["client"] as client:
        assert client.xlen("mail") == client.xlen("invoices") == 1


@needs_shell
@pytest.mark.slow
def test_one_shard_grows_serves_and_is_backed_up(tmp_path):
    _, count = SHARDS.blocks("sh", "Try with one shard")

    with Node(tmp_path / "data", shards=1) as node:
        ask(node, "XADD earlier * to ann")
        assert paste(count, tmp_path, node.port) == "cross_slot_requests:0\n"
        assert node.stop() == 0
        Shell().run(SHARDS.blocks("sh", "Grow")[1])
        node.start()

        shell = Shell(node.port)
        shell.run(*SHARDS.blocks("sh", "Check that all shards are up"))
        assert ask(node, "XLEN earlier") == 1
        use_shards(node)
        add_keeper(node)
        shell.exported["FELIXRESP_PASSWORD"] = "keeper-secret"
        shell.run(*BACKUP.blocks("sh", "Shards"))

    assert len(shards_list(tmp_path / "restored")["shards"]) == 2
