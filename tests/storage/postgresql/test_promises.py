"""A PostgreSQL that would not keep what it answers is refused, with what to change."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import asyncpg
import pytest
from redis import Redis

from felixresp.config import Settings
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.storage.base import StoreError
from felixresp.storage.postgresql.connection.connecting import Address, count_standbys
from tests.storage.postgresql.harness import PostgresHarness, on_link
from tests.support import fork_server
from tests.support.postgresql import ALONE, Postgres
from tests.support.server_process import DidNotStart, ServerProcess, free_port

ALLOWED = "fsync", "full_page_writes", "synchronous_commit", "synchronous_standby_names"


@contextmanager
def setting(postgres: Postgres, name: str, value: str, usual: str) -> Iterator[None]:
    postgres.set(name, value)
    try:
        yield
    finally:
        postgres.set(name, usual)


def refusal(url: str, allowed: Collection[str] = ALONE) -> str:
    """What the check says; empty where all is well."""

    try:
        on_link(url, Address(url, allowed).check)
    except StoreError as refused:
        return str(refused)
    return ""


@pytest.mark.parametrize(
    ("name", "value", "usual", "remedy"),
    [
        ("fsync", "off", "on", "turn it on"),
        ("full_page_writes", "off", "on", "turn it on"),
        ("default_transaction_read_only", "on", "off", "the address of the primary"),
    ],
)
def test_a_setting_that_breaks_the_promise_is_refused(
    name: str, value: str, usual: str, remedy: str, postgres: Postgres, database: str
) -> None:
    assert refusal(database) == ""
    with setting(postgres, name, value, usual):
        refused = refusal(database)
        allowed = refusal(database, ALLOWED)

    assert remedy in refused
    assert (allowed == "") == (name in ALLOWED)


def test_without_a_synchronous_standby_the_name_allows_it(database: str) -> None:
    refused = refusal(database, ())

    assert refused.endswith(
        "set synchronous_standby_names,"
        " or allow it with --store-allow synchronous_standby_names"
    )


def test_a_refused_first_start_reports_no_outage(database):
    done = fork_server.run("--store", database, "--port", str(free_port()))

    assert done.returncode == 1
    assert "--store-allow synchronous_standby_names" in done.stdout + done.stderr
    assert "does not answer" not in done.stdout + done.stderr


@pytest.mark.slow
def test_only_given_settings_count_as_chosen(database, tmp_path):
    """Otherwise the advice for leases would leave out durable claims."""
    store = f"--store={database}", f"--store-allow={' '.join(ALONE)}"
    with (
        ServerProcess.start(tmp_path, *store, "--group-max-attempts=5") as server,
        Redis.from_url(server.url, protocol=3, decode_responses=True) as client,
    ):
        client.xgroup_create("jobs", "workers", mkstream=True)
        described = client.execute_command("XGROUP DESCRIBE", "jobs", "workers")

    assert described["chosen-settings"] == ["max-attempts"]


def test_commits_are_synchronous_whatever_the_server_is_set_to(
    postgres: Postgres, database: str
) -> None:
    def shown(allowed: Collection[str]) -> str:
        query = "show synchronous_commit"
        return on_link(database, lambda link: link.fetch(query), allowed)[0][0]

    with setting(postgres, "synchronous_commit", "off", "on"):
        usual, allowed = shown(()), shown(ALLOWED)

    assert (usual, allowed) == ("on", "off")


def test_an_old_version_is_always_refused() -> None:
    async def fetch(*_: object) -> Any:
        return [("server_version_num", "140003")]

    connection = SimpleNamespace(fetch=fetch)

    with pytest.raises(StoreError, match="is older than PostgreSQL 15"):
        asyncio.run(Address("postgresql://host/jobs", ALLOWED).check(connection))


@pytest.mark.parametrize(
    ("names", "standbys"),
    [
        ("", 0),
        ("a", 1),
        ("a, b", 1),
        ("*", 1),
        ("2 (a, b, c)", 2),
        ("FIRST 1 (a, b)", 1),
        ("any 2(a,b,c)", 2),
    ],
)
def test_the_copies_behind_an_answer_are_counted(names: str, standbys: int) -> None:
    assert count_standbys(names) == standbys


def test_tables_of_another_format_are_refused(database: str) -> None:
    async def change() -> None:
        connection = await asyncpg.connect(database)
        await connection.execute("update felixresp.cluster set format = 99")
        await connection.close()

    harness = PostgresHarness(database, Settings())
    harness.open()
    harness.store.close()
    asyncio.run(change())

    with pytest.raises(StoreError, match="format version 99 is unknown"):
        harness.store.open(Keyspace(harness.settings))
    harness.close()


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://me:s3cret@127.0.0.1:1/jobs",
        "postgresql://me:s3cret@127.0.0.1:port/jobs",
        "postgresql://me:a@s3cret:b/c@127.0.0.1/jobs",
        "postgresql://127.0.0.1:1/jobs?password=s3cret",
    ],
)
def test_a_refused_start_says_no_password(url: str, tmp_path: Path) -> None:
    with pytest.raises(DidNotStart) as refused:
        ServerProcess.start(tmp_path, f"--store={url}")

    _, *lines = str(refused.value).splitlines()
    assert len(lines) == 1
    assert "s3cret" not in lines[0]
