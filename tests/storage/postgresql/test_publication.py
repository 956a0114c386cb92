"""A database that publishes all its tables, which then need a replica identity."""

import pytest

from felixresp.cli import main
from tests.released.test_data import HERE, install
from tests.shards.nodes import Node
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness
from tests.support.postgresql import ALONE, execute, query
from tests.support.server_process import ServerProcess

pytestmark = pytest.mark.slow

PUBLISH = "create publication changes for all tables"
FORMAT = "select format from felixresp.cluster"


@pytest.mark.parametrize("tables", ["new", "earlier"])
def test_shards_start(database, tmp_path, tables):
    execute(database, PUBLISH)
    if tables == "earlier":
        harness = PostgresHarness(database, small())
        harness.open()
        harness.close()
        execute(database, "alter table felixresp.cluster drop constraint cluster_pkey")

    with Node(tmp_path, 2, database):
        assert query(database, FORMAT) == [(3,)]


def test_the_first_format_is_upgraded(database, tmp_path, request):
    flags = install(HERE / "0.2.0/postgresql-clean.sql.gz", tmp_path, request)
    execute(database, PUBLISH)

    with ServerProcess.start(tmp_path, *flags):
        assert query(database, FORMAT) == [(2,)]


def test_the_shards_of_the_last_release_grow(database, tmp_path, request):
    install(HERE / "0.5.0/postgresql-shards.sql.gz", tmp_path, request)
    execute(database, f"{PUBLISH}; delete from felixresp.machine")

    grow = "shards", "grow", database, "4", "--force", f"--store-allow={ALONE[0]}"
    assert main(grow) == 0

    assert query(database, "select count(*) from felixresp.shard") == [(4,)]
