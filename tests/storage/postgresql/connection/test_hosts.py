"""A URL with several hosts leads to the primary."""

import asyncpg
import pytest
from redis import Redis

from tests.support.postgresql import Postgres, query, store_flags
from tests.support.server_process import HOST, ServerProcess


def test_a_host_that_is_starting_up_is_skipped(database, tmp_path):
    """asyncpg tries the next host only from 0.32 on."""
    with Postgres() as starting:
        starting.stay_in_recovery()
        with pytest.raises(asyncpg.CannotConnectNowError):
            query(starting.url, "select 1")
        url = database.replace("@", f"@{HOST}:{starting.port},")
        flags = store_flags(f"{url}?target_session_attrs=read-write")

        with (
            ServerProcess.start(tmp_path, *flags) as server,
            Redis(HOST, server.port) as client,
        ):
            assert client.set("job", 1)
