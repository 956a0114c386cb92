"""A checkpoint that PostgreSQL does not take."""

from __future__ import annotations

import pytest

from felixresp.storage.checkpoint import checkpoint
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness
from tests.support.postgresql import execute
from tests.support.waiting import until

LIMIT_BYTES = 16 * 1024
AWAY = "alter table felixresp.record rename to gone"
BACK = "alter table felixresp.gone rename to record"


def test_writes_go_on_until_the_journal_is_full(database: str) -> None:
    """Commits have the changes; a restart of PostgreSQL refuses nobody."""
    harness = PostgresHarness(database, small(journal_max_bytes=LIMIT_BYTES))
    harness.open()
    harness.append()
    harness.commit()
    execute(database, AWAY)

    assert not harness.store.checkpoint(wait=True)
    assert harness.store.writable()

    while harness.store.written_bytes < 2 * LIMIT_BYTES:
        harness.append()
        harness.commit()
    assert not harness.store.writable()
    assert '"record"' in harness.store.write_error()

    execute(database, BACK)
    assert harness.store.checkpoint(wait=True)
    assert harness.store.writable()
    harness.finish()
    harness.close()


def test_a_reload_ends_the_checkpoint_that_was_being_read(
    database: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its transaction locks rows that the next one writes, and it has the old data."""
    monkeypatch.setattr(checkpoint, "_SLICE", 3)
    monkeypatch.setattr(checkpoint, "_QUEUED_SLICES_MAX", 1)
    harness = PostgresHarness(database, small(checkpoint_bytes=2**30))
    harness.open()
    for number in range(50):
        harness.keyspace.set_string(0, b"%d" % number, b"value")
    harness.add(1)
    before = harness.describe()
    harness.store.checkpoint(wait=False)
    stale = harness.store._checkpointer._checkpoint
    assert stale is not None
    until(lambda: harness.tick() is None or stale.started)

    harness.open()

    until(lambda: not stale.running)
    assert harness.store.checkpoint(wait=True)
    harness.crash()
    assert harness.describe() == before
    harness.close()
