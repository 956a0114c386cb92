"""A checkpoint that PostgreSQL does not take."""

from __future__ import annotations

from tests.postgresql import execute
from tests.storage.house import small
from tests.storage.postgresql.house import PostgresHouse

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
    assert '"record"' in house.store.trouble()

    execute(database, BACK)
    assert house.store.checkpoint(wait=True)
    assert house.store.writable()
    house.finish()
    house.close()
