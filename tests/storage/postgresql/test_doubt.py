"""Commits whose answer is lost: each change is there once, and is answered."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.postgresql import DISCONNECT_OTHERS, Postgres, execute, store_flags
from tests.server_process import ServerProcess
from tests.storage.house import small
from tests.storage.postgresql.house import PostgresHouse
from tests.storage.postgresql.proxy import Breaks, Proxy, after_commit
from tests.wire import Wire

ENTRIES = 20


def before_commit() -> Breaks:
    """Every other frame never arrives; then it is sent again."""
    frames = 0

    def breaks(data: bytes, from_server: bool) -> bool:
        nonlocal frames
        if from_server or b"entry-" not in data:
            return False
        frames += 1
        return frames % 2 == 1

    return breaks


def start(directory: Path, url: str) -> ServerProcess:
    return ServerProcess.start(directory, *store_flags(url))


@pytest.mark.parametrize(
    "breaks", [after_commit, before_commit()], ids=["after", "before"]
)
def test_a_lost_connection_adds_no_entry_twice_and_loses_none(
    breaks: Breaks, postgres: Postgres, database: str, tmp_path: Path
) -> None:
    with Proxy(postgres.port, breaks) as proxy:
        url = database.replace(f":{postgres.port}/", f":{proxy.port}/")
        with start(tmp_path, url) as server, Wire(server.port) as wire:
            entries = [f"entry-{number}" for number in range(ENTRIES)]
            added = [wire.call("XADD", "s", "*", "f", entry) for entry in entries]
            found = wire.call("XRANGE", "s", "-", "+")
    with start(tmp_path, database) as server, Wire(server.port) as wire:
        kept = wire.call("XRANGE", "s", "-", "+")

    assert proxy.broken >= ENTRIES
    assert [entry_id for entry_id, _ in found] == added
    assert kept == found


def test_commits_that_postgresql_lost_are_noticed(database: str) -> None:
    house = PostgresHouse(database, small())
    house.open()
    for _ in range(3):
        house.append()
        house.commit()
        house.finish()
    # A standby that did not have everything took over.
    forget = "update felixresp.partition set seq = seq - 2"
    execute(database, f"{forget}; {DISCONNECT_OTHERS}")

    house.append()
    house.commit()
    house.finish()

    assert house.failures == [([0], True)]
    house.close()
