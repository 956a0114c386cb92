"""A checkpoint that PostgreSQL does not take."""

from __future__ import annotations

import pytest

from felixresp.storage.checkpoint import checkpoint
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHouse
from tests.support.postgresql import execute
from tests.support.waiting import until

LIMIT_BYTES = 16 * 1024
AWAY = "alter table felixresp.record rename to gone"
BACK = "alter table felixresp.gone rename to record"


def test_writes_go_on_until_the_journal_is_full(database: str) -> None:
    """Commits have the changes; a restart of PostgreSQL refuses nobody."""
    house = PostgresHouse(database, small(journal_max_bytes=LIMIT_BYTES))
    house.open()
    house.append()
    house.commit()
    execute(database, AWAY)

    assert not house.store.checkpoint(wait=True)
    assert house.store.writable()

    while house.store.written_bytes < 2 * LIMIT_BYTES:
        house.append()
        house.commit()
    assert not house.store.writable()
    assert '"record"' in house.store.write_error()

    execute(database, BACK)
    assert house.store.checkpoint(wait=True)
    assert house.store.writable()
    house.finish()
    house.close()


def test_a_reload_ends_the_checkpoint_that_was_being_read(
    database: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its transaction locks rows that the next one writes, and it has the old data."""
    monkeypatch.setattr(checkpoint, "_SLICE", 3)
    monkeypatch.setattr(checkpoint, "_AHEAD", 1)
    house = PostgresHouse(database, small(checkpoint_bytes=2**30))
    house.open()
    for number in range(50):
        house.keyspace.set_string(0, b"%d" % number, b"value")
    house.add(1)
    before = house.describe()
    house.store.checkpoint(wait=False)
    stale = house.store._checkpointer._checkpoint
    assert stale is not None
    until(lambda: house.tick() is None or stale.started)

    house.open()

    until(lambda: not stale.running)
    assert house.store.checkpoint(wait=True)
    house.crash()
    assert house.describe() == before
    house.close()
