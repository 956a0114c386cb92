"""A backup from PostgreSQL is one checkpoint, whatever happens while it is read."""

from __future__ import annotations

import asyncio
from contextlib import closing

import pytest

from felixresp.cli import main
from felixresp.storage.base import NoAnswer
from felixresp.storage.postgresql.checkpoint import record_reads
from tests.storage.harness import JournalHarness, small
from tests.storage.postgresql.harness import PostgresHarness
from tests.support.cycles import no_cycles
from tests.support.postgresql import execute, query
from tests.support.waiting import Deadline, until

SNAPSHOTS = """
select pid from pg_stat_activity
where datname = current_database() and state = 'idle in transaction'
"""


@pytest.fixture
def harness(database, monkeypatch):
    monkeypatch.setattr(record_reads, "_ROWS", 3)
    monkeypatch.setattr("felixresp.storage.checkpoint.backup_file._CHUNK_BYTES", 1)
    with closing(PostgresHarness(database, small())) as harness:
        harness.open()
        work(harness)
        yield harness


def work(harness):
    harness.everything()
    harness.commit()
    harness.finish()
    harness.checkpoint()


def chunks(harness, state=None):
    deadline = Deadline()
    with closing(harness.store.backup_chunks(state)) as reading:
        for chunk in reading:
            deadline.check()
            if chunk is None:
                harness.loop.run_until_complete(asyncio.sleep(0.001))
            else:
                yield chunk


def test_later_checkpoints_are_not_in_it(harness, tmp_path):
    before, reading = harness.describe(), chunks(harness)
    first = next(reading)
    harness.keyspace.flush(0)
    work(harness)
    (tmp_path / "backup").write_bytes(first + b"".join(reading))

    assert main(["restore", str(tmp_path / "backup"), str(tmp_path / "life-0")]) == 0

    with closing(JournalHarness(tmp_path, small())) as restored:
        restored.open()
        assert restored.describe() == before != harness.describe()


def test_a_later_checkpoint_is_not_taken_for_the_chosen_one(harness):
    state = harness.store.image.read_state()
    assert list(chunks(harness, state))
    harness.keyspace.flush(0)
    work(harness)

    with pytest.raises(NoAnswer, match="later checkpoint"):
        next(chunks(harness, state))


def test_it_does_not_go_on_with_another_connection(harness, database):
    reading = chunks(harness)
    next(reading)
    ((pid,),) = until(lambda: query(database, SNAPSHOTS))
    execute(database, f"select pg_terminate_backend({pid}, 5000)")

    with pytest.raises(NoAnswer, match="does not answer"):
        list(reading)


def test_one_that_is_given_up_ends_its_transaction(harness, database):
    reading = chunks(harness)
    next(reading)
    until(lambda: query(database, SNAPSHOTS))

    reading.close()

    harness.loop.run_until_complete(asyncio.sleep(0))
    until(lambda: not query(database, SNAPSHOTS))


def test_one_that_fails_leaves_no_cycle(harness, database):
    execute(database, "delete from felixresp.record where part = 'state'")

    with no_cycles(), pytest.raises(NoAnswer):
        next(chunks(harness))


def test_a_postgresql_that_lost_the_checkpoint_gives_none(harness, database):
    execute(database, "delete from felixresp.record where part = 'state'")

    with pytest.raises(NoAnswer, match="lost a checkpoint"):
        next(chunks(harness))
