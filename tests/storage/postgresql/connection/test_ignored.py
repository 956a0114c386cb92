"""A URL that leads psql elsewhere keeps its meaning, and gets a warning."""

import os

import pytest

from felixresp.storage.postgresql.connection import connecting
from felixresp.storage.postgresql.connection.url import Url
from tests.storage.postgresql.harness import on_link


@pytest.fixture(autouse=True)
def _services(monkeypatch, tmp_path):
    for name in [name for name in os.environ if name.startswith("PG")]:
        monkeypatch.delenv(name)
    (file := tmp_path / "services").write_text(
        "[jobs]\nhost=db\nport=6432\nuser=bob\ndbname=template1\npassword=s3cret\n"
        "[address]\nhostaddr=127.0.0.1\n[empty]\n"
    )
    monkeypatch.setenv("PGSERVICEFILE", str(file))
    connecting._warn_once.cache_clear()


@pytest.mark.parametrize(
    ("url", "variable", "ignored"),
    [
        ("/?service=jobs", "", "dbname in the service file"),
        ("/?service=jobs", "PGDATABASE", "dbname in the service file"),
        ("db/a?service=jobs", "", "port in the service file"),
        ("[::1]/a?service=jobs", "", "port in the service file"),
        ("db/a?service=address", "", "hostaddr"),
        ("db/a?service=absent", "", "its service"),
        ("?service=jobs&database=b", "", "database after"),
        ("db/?dbname=b", "PGDATABASE", "dbname after"),
        ("db/a?dbname=b", "", "dbname after"),
        ("db/?database=b", "", "database after"),
        ("db/a?host=other", "", "host after"),
        ("db/a?port=6432", "", "port after"),
        ("ann@db/a?user=bob", "", "user after"),
        ("db/", "PGDATABASE", "PGDATABASE"),
        ("db/a", "PGSERVICE", "PGSERVICE"),
        ("db/a", "PGHOSTADDR", "PGHOSTADDR"),
    ],
)
def test_what_is_ignored_is_named(monkeypatch, url, variable, ignored):
    if variable:
        monkeypatch.setenv(variable, "jobs")

    ((option, _),) = Url(f"postgresql://{url}").ignored()

    assert option.startswith(ignored)


@pytest.mark.parametrize(
    ("url", "variable"),
    [
        ("db/", ""),
        ("db", "PGDATABASE"),
        ("db/a", "PGDATABASE"),
        ("jobs@db/", "PGDATABASE"),
        ("db?dbname=b", "PGDATABASE"),
        ("?service=jobs", "PGDATABASE"),
        ("?service=jobs", "PGSERVICE"),
        ("ann@other:5432/a?service=jobs", ""),
        ("db/a?service=empty", ""),
        ("ann@db,other/a?dbname=a&user=ann&host=db,other&port=5432", ""),
        ("ann@/a?host=/run/pool&port=6432", ""),
    ],
)
def test_nothing_is_named_where_psql_agrees(monkeypatch, url, variable):
    if variable:
        monkeypatch.setenv(variable, "jobs")

    assert not list(Url(f"postgresql://{url}").ignored())


@pytest.mark.parametrize(
    ("end", "used"),
    [
        ("/?service=jobs", "postgres"),
        ("/?dbname=template1&password=s3cret", "postgres"),
        ("/template1?dbname=postgres", "template1"),
        ("?service=jobs&database=postgres", "template1"),
        ("?service=absent", "postgres"),
    ],
)
def test_one_warning_names_the_database_in_use(postgres, caplog, end, used):
    url = postgres.url.removesuffix("/postgres") + end

    for _ in range(2):
        rows = on_link(url, lambda link: link.fetch("select current_database()"))
        assert rows[0][0] == used

    (warning,) = caplog.messages
    assert f'uses the database "{used}"' in warning
    assert "s3cret" not in warning


def test_a_name_that_is_a_connection_string_is_hidden(postgres, caplog, monkeypatch):
    monkeypatch.setenv("PGDATABASE", "dbname=jobs password=s3cret")
    url = postgres.url.removesuffix("/postgres") + "?service=absent"

    with pytest.raises(connecting.MISCONFIGURED):
        on_link(url, lambda link: link.fetch("select 1"))

    (warning,) = caplog.messages
    assert "s3cret" not in warning
