"""What a standby follows, and when it must load the data again."""

from contextlib import closing

import pytest

from felixresp.cli.offline_store import fill
from felixresp.engine.streams import producers
from felixresp.storage.base import Corrupt
from felixresp.storage.postgresql.standby.following import Diverged
from felixresp.system.transfer_report import TransferReport
from tests.commands.collections.lists.stored import Stored
from tests.shards.grow.test_directory import filled, opened
from tests.storage.following.standby import Standby, contents, left_behind
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness
from tests.support.postgresql import DISCONNECT_OTHERS, execute, query


@pytest.fixture
def harness(database):
    harness = PostgresHarness(database, small(checkpoint_bytes=2**30))
    harness.open()
    harness.add(4)
    save(harness)
    yield harness
    harness.close()


@pytest.fixture
def standby(harness):
    standby = Standby(harness)
    yield standby
    standby.close()


def save(harness):
    if harness.keyspace.ledger.changes:
        harness.commit()
    harness.finish()
    assert harness.store.checkpoint(wait=True)
    harness.keyspace.ledger.cache.shrink(0)


def frames(harness):
    rows = query(harness.url, "select seq from felixresp.frame where partition = 0")
    return sorted(seq for (seq,) in rows)


def assert_takes_over(standby, harness):
    expected = contents(harness)
    assert standby.take_over()
    assert contents(harness) == expected
    save(harness)
    assert left_behind(harness) == []
    harness.stop()
    assert contents(harness) == expected


def test_a_takeover_replays_only_what_the_standby_has_not_seen(harness, standby):
    harness.add(10)
    standby.catch_up()
    standby.following.restart_count()
    harness.add(2)

    assert standby.take_over()

    assert (harness.found.entries, harness.found.changes_replayed) == (16, 2)


def test_frames_are_kept_until_the_standby_has_their_checkpoint(harness, standby):
    first = harness.add(1)
    last = harness.add(3)
    save(harness)
    assert frames(harness) == list(range(first, last + 1))

    standby.catch_up()
    standby.release_frames()
    harness.add(1)
    save(harness)

    assert frames(harness) == [last, last + 1]


def test_a_standby_that_lags_keeps_no_more_than_journal_max_bytes(harness, standby):
    harness.settings.journal_max_bytes = 2**21
    for _ in range(4):
        harness.append(size=2**20)
        save(harness)

    assert len(frames(harness)) <= 2
    with pytest.raises(Corrupt, match="is missing"):
        standby.catch_up()


def test_a_silent_standby_keeps_no_frames(harness, standby):  # noqa: ARG001
    execute(harness.url, "update felixresp.node set seen = now() - interval '1 min'")
    harness.add(2)
    save(harness)

    assert frames(harness) == []


@pytest.mark.slow
def test_replay_reads_payloads_that_a_checkpoint_has_deleted_since(harness, standby):
    harness.add(4)
    harness.trim(7)
    harness.trim(1)
    save(harness)

    assert_takes_over(standby, harness)


@pytest.mark.slow
def test_a_compaction_without_frames_is_not_missed(harness, standby):
    driver = Stored(harness)
    for _ in range(4):
        driver.call("HSET", "hash", *range(2000))
        save(harness)
    standby.catch_up()
    while harness.store._checkpointer._compact():
        save(harness)
    driver.call("HSET", "hash", "one", "more")
    harness.finish()

    assert_takes_over(standby, harness)


@pytest.mark.slow
@pytest.mark.parametrize("is_ahead", [False, True])
def test_a_list_gets_the_primarys_chunks(harness, standby, is_ahead):
    """A pop opens a chunk, which the checkpoint deletes. Replay only masks it."""
    driver = Stored(harness)
    driver.call("RPUSH", "list", *range(1000))
    save(harness)
    standby.catch_up()
    driver.call("LPOP", "list")
    harness.store.checkpoint(wait=False)
    driver.call("RPOP", "list")
    harness.finish()
    if is_ahead:
        standby.catch_up()
    harness.store._checkpointer.finish()

    assert_takes_over(standby, harness)


def test_idempotent_ids_get_the_primarys_numbers(harness, standby):
    """A load numbers on from the stored IDs, and the primary from the expired ones."""
    producers.configure(harness.stream(), 1, 1)
    harness.produce(b"shop", b"expires")
    harness.lapse()
    save(harness)
    standby.load()
    harness.produce(b"shop", b"stored")
    save(harness)
    assert standby.take_over()

    producers.configure(harness.stream(), 1, 2)  # Deletes the record of each ID.
    save(harness)

    assert query(harness.url, "select from felixresp.record where part = 'iids'") == []


@pytest.mark.slow
def test_chunks_that_only_the_primary_had_are_deleted_with_their_list(harness, standby):
    driver = Stored(harness)
    driver.call("LPUSH", "list", *range(200))
    driver.call("RPUSH", "list", *range(200))
    harness.keyspace.get(
        0, b"list"
    ).pack()  # Unpacking joins both ends, and seals them.
    driver.call("LLEN", "list")
    harness.store.checkpoint(wait=False)
    driver.call("DEL", "list")
    harness.finish()
    standby.catch_up()
    harness.store._checkpointer.finish()

    assert_takes_over(standby, harness)


@pytest.mark.slow
def test_what_only_the_checkpoint_knows_is_taken_from_it(harness, standby):
    driver = Stored(harness)
    driver.call("RPUSH", "list", "a", "b")
    driver.call("BLPOP", "list", 0)
    harness.keyspace.ledger.unconfirmed_pops.durable.clear()
    harness.poll()
    harness.now_ms = 5000
    harness.member(b"alice")
    harness.pause(paused=True)
    save(harness)

    assert_takes_over(standby, harness)

    group = standby.following.keyspace.stream(0, b"jobs").groups[b"workers"]
    assert (group.paused_ms, group.consumers[b"alice"].seen_ms) == (5000, 5000)


@pytest.mark.slow
def test_lost_connections_cost_no_load(harness, standby):
    harness.add(1)
    standby.catch_up()
    execute(harness.url, DISCONNECT_OTHERS)
    harness.add(3)
    save(harness)
    standby.catch_up()

    assert_takes_over(standby, harness)


@pytest.mark.parametrize(
    "loss",
    [
        "delete from felixresp.frame where seq = {last}",
        # Another transaction's frame, with the same content.
        "update felixresp.frame set data = data where seq = {last}",
        "delete from felixresp.record where part = 'state'",
    ],
)
def test_nothing_is_kept_that_postgresql_may_have_lost(harness, standby, loss):
    last = harness.add(2)
    standby.catch_up()
    execute(harness.url, loss.format(last=last))

    with pytest.raises(Diverged):
        standby.catch_up()


def test_a_standby_that_started_during_a_restore_loads_again(database, tmp_path):
    filled(tmp_path)
    with (
        closing(opened(tmp_path)) as source,
        closing(PostgresHarness(database, small())) as tool,
    ):
        tool.open()
        save(tool)
        with closing(Standby(tool)) as early, source.store.image.reader() as rows:
            fill(
                tool.store,
                tool.keyspace,
                rows,
                source.keyspace.ledger.next_number,
                TransferReport(),
            )

            with pytest.raises(Diverged):
                early.catch_up()


def test_a_checkpoint_whose_frames_never_came_is_loaded(harness, standby):
    harness.append()
    harness.commit()
    assert harness.store.checkpoint(wait=True)  # Nothing is sent meanwhile.

    assert not standby.take_over()

    assert harness.stream().length == 5
