"""What a standby follows, and when it must load the data again."""

from contextlib import closing

import pytest

from felixresp.cli.offline_store import fill
from felixresp.engine.streams import producers
from felixresp.storage.base import Corrupt
from felixresp.storage.postgresql.standby.following import Diverged
from tests.commands.collections.lists.stored import Stored
from tests.shards.grow.test_directory import filled, opened
from tests.storage.following.standby import Standby, contents, left_behind
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHouse
from tests.support.postgresql import DISCONNECT_OTHERS, execute, query


@pytest.fixture
def house(database):
    house = PostgresHouse(database, small(checkpoint_bytes=2**30))
    house.open()
    house.add(4)
    save(house)
    yield house
    house.close()


@pytest.fixture
def standby(house):
    standby = Standby(house)
    yield standby
    standby.close()


def save(house):
    if house.keyspace.ledger.changes:
        house.commit()
    house.finish()
    assert house.store.checkpoint(wait=True)
    house.keyspace.ledger.cache.shrink(0)


def frames(house):
    rows = query(house.url, "select seq from felixresp.frame where partition = 0")
    return sorted(seq for (seq,) in rows)


def assert_takes_over(standby, house):
    expected = contents(house)
    assert standby.take_over()
    assert contents(house) == expected
    save(house)
    assert left_behind(house) == []
    house.stop()
    assert contents(house) == expected


def test_a_takeover_replays_only_what_the_standby_has_not_seen(house, standby):
    house.add(10)
    standby.catch_up()
    standby.following.restart_count()
    house.add(2)

    assert standby.take_over()

    assert (house.found.entries, house.found.changes_replayed) == (16, 2)


def test_frames_are_kept_until_the_standby_has_their_checkpoint(house, standby):
    first = house.add(1)
    last = house.add(3)
    save(house)
    assert frames(house) == list(range(first, last + 1))

    standby.catch_up()
    standby.release_frames()
    house.add(1)
    save(house)

    assert frames(house) == [last, last + 1]


def test_a_standby_that_lags_keeps_no_more_than_journal_max_bytes(house, standby):
    house.settings.journal_max_bytes = 2**21
    for _ in range(4):
        house.append(size=2**20)
        save(house)

    assert len(frames(house)) <= 2
    with pytest.raises(Corrupt, match="is missing"):
        standby.catch_up()


def test_a_silent_standby_keeps_no_frames(house, standby):  # noqa: ARG001
    execute(house.url, "update felixresp.node set seen = now() - interval '1 min'")
    house.add(2)
    save(house)

    assert frames(house) == []


def test_replay_reads_payloads_that_a_checkpoint_has_deleted_since(house, standby):
    house.add(4)
    house.trim(7)
    house.trim(1)
    save(house)

    assert_takes_over(standby, house)


def test_a_compaction_without_frames_is_not_missed(house, standby):
    driver = Stored(house)
    for _ in range(4):
        driver.call("HSET", "hash", *range(2000))
        save(house)
    standby.catch_up()
    while house.store._checkpointer._compact():
        save(house)
    driver.call("HSET", "hash", "one", "more")
    house.finish()

    assert_takes_over(standby, house)


@pytest.mark.parametrize("is_ahead", [False, True])
def test_a_list_gets_the_primarys_chunks(house, standby, is_ahead):
    """A pop opens a chunk, which the checkpoint deletes. Replay only masks it."""
    driver = Stored(house)
    driver.call("RPUSH", "list", *range(1000))
    save(house)
    standby.catch_up()
    driver.call("LPOP", "list")
    house.store.checkpoint(wait=False)
    driver.call("RPOP", "list")
    house.finish()
    if is_ahead:
        standby.catch_up()
    house.store._checkpointer.finish()

    assert_takes_over(standby, house)


def test_idempotent_ids_get_the_primarys_numbers(house, standby):
    """A load numbers on from the stored IDs, and the primary from the expired ones."""
    producers.configure(house.stream(), 1, 1)
    house.produce(b"shop", b"expires")
    house.lapse()
    save(house)
    standby.load()
    house.produce(b"shop", b"stored")
    save(house)
    assert standby.take_over()

    producers.configure(house.stream(), 1, 2)  # Deletes the record of each ID.
    save(house)

    assert query(house.url, "select from felixresp.record where part = 'iids'") == []


def test_chunks_that_only_the_primary_had_are_deleted_with_their_list(house, standby):
    driver = Stored(house)
    driver.call("LPUSH", "list", *range(200))
    driver.call("RPUSH", "list", *range(200))
    house.keyspace.get(0, b"list").pack()  # Unpacking joins both ends, and seals them.
    driver.call("LLEN", "list")
    house.store.checkpoint(wait=False)
    driver.call("DEL", "list")
    house.finish()
    standby.catch_up()
    house.store._checkpointer.finish()

    assert_takes_over(standby, house)


def test_what_only_the_checkpoint_knows_is_taken_from_it(house, standby):
    driver = Stored(house)
    driver.call("RPUSH", "list", "a", "b")
    driver.call("BLPOP", "list", 0)
    house.keyspace.ledger.unconfirmed_pops.durable.clear()
    house.poll()
    house.now_ms = 5000
    house.member(b"alice")
    house.pause(paused=True)
    save(house)

    assert_takes_over(standby, house)

    group = standby.following.keyspace.stream(0, b"jobs").groups[b"workers"]
    assert (group.paused_ms, group.consumers[b"alice"].seen_ms) == (5000, 5000)


def test_lost_connections_cost_no_load(house, standby):
    house.add(1)
    standby.catch_up()
    execute(house.url, DISCONNECT_OTHERS)
    house.add(3)
    save(house)
    standby.catch_up()

    assert_takes_over(standby, house)


@pytest.mark.parametrize(
    "loss",
    [
        "delete from felixresp.frame where seq = {last}",
        # Another transaction's frame, with the same content.
        "update felixresp.frame set data = data where seq = {last}",
        "delete from felixresp.record where part = 'state'",
    ],
)
def test_nothing_is_kept_that_postgresql_may_have_lost(house, standby, loss):
    last = house.add(2)
    standby.catch_up()
    execute(house.url, loss.format(last=last))

    with pytest.raises(Diverged):
        standby.catch_up()


def test_a_standby_that_started_during_a_restore_loads_again(database, tmp_path):
    filled(tmp_path)
    with (
        closing(opened(tmp_path)) as source,
        closing(PostgresHouse(database, small())) as tool,
    ):
        tool.open()
        save(tool)
        with closing(Standby(tool)) as early, source.store.image.reader() as rows:
            fill(tool.store, tool.keyspace, rows, source.keyspace.ledger.next_number)

            with pytest.raises(Diverged):
                early.catch_up()


def test_a_checkpoint_whose_frames_never_came_is_loaded(house, standby):
    house.append()
    house.commit()
    assert house.store.checkpoint(wait=True)  # Nothing is sent meanwhile.

    assert not standby.take_over()

    assert house.stream().length == 5
