"""A checkpoint that fails is retried every second, so it must leave nothing behind."""

import weakref
from contextlib import closing

from felixresp.storage.local.lmdb_writer import RowWriter
from felixresp.system.gc_tuning import gc_paused
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness
from tests.support.postgresql import execute


def assert_failure_is_freed(harness):
    harness.append()
    harness.commit()
    harness.finish()
    checkpointer = harness.store.checkpointer
    with gc_paused():
        checkpointer.begin()
        checkpoint = weakref.ref(checkpointer._checkpoint)
        checkpointer.finish()

        assert checkpointer.failing
        assert checkpoint() is None


def test_a_failed_checkpoint_on_a_disk_is_freed(harness, monkeypatch):
    def fail(_):
        raise MemoryError

    monkeypatch.setattr(RowWriter, "commit", fail)

    assert_failure_is_freed(harness)


def test_a_failed_checkpoint_in_postgresql_is_freed(database):
    with closing(PostgresHarness(database, small())) as harness:
        harness.open()
        execute(database, "alter table felixresp.record add check (partition < 0)")

        assert_failure_is_freed(harness)
