"""A split in PostgreSQL, step by step: whoever dies, each key ends in one shard."""

from __future__ import annotations

import asyncio
from contextlib import closing, contextmanager

import pytest

from felixresp.cli import main
from felixresp.shard_map import even_shards, key_slot
from felixresp.shards.grow.clone import Clone, Outdated
from felixresp.shards.grow.postgresql import place_of
from felixresp.shards.grow.split import Split
from felixresp.storage.base import Sharded, StoreError
from felixresp.storage.postgresql.connection.connecting import Address
from felixresp.storage.postgresql.shards.shard_table import ShardTable
from felixresp.storage.postgresql.store import PostgresStore
from felixresp.system.transfer_report import TransferReport
from tests.shards.grow.data import TAGS
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness
from tests.support.postgresql import (
    ALONE,
    DISCONNECT_OTHERS,
    execute,
    new_database,
    query,
)
from tests.support.waiting import until

ALLOW = f"--store-allow={ALONE[0]}"
STEPS = "prepare", "copy", "announce", "take_over", "commit", "release"
SLOTS = "select id, first_slot, last_slot from felixresp.shard order by id"
CLONED = "select from felixresp_1.record where partition = 0"
LOCKS = """
select from pg_locks, pg_database as d
where locktype = 'advisory' and database = d.oid and datname = current_database()
"""


class ShardHarness(PostgresHarness):
    def __init__(self, url, id_=0, place=""):
        self._where = id_, place
        super().__init__(url, small())
        self.open()

    def _make_store(self):
        address = Address(self.url, ALONE)
        own, map_address = address.of_shard(*self._where), address.of_shard(0)
        self.store = PostgresStore(own, self.settings, self.loop, map_address)

    def work(self):
        """Frames before and after a checkpoint."""
        for _ in range(2):
            assert self.store.checkpoint(wait=True)
            for tag in TAGS:
                self.append(2, tag.encode())
            self.commit()
            self.finish()

    def keys(self):
        """Those in the slots that it was given when it opened."""
        first, last, _ = self.store.slots
        found = self.describe()["keys"].items()
        return {at: value for at, value in found if first <= key_slot(*at) <= last}


def on_map(url, job):
    async def run():
        with closing(ShardTable(Address(url, ALONE, 0))) as table:
            return await job(table)

    return asyncio.run(run())


@pytest.fixture
def store(database, monkeypatch):
    """The URL of a store with one shard, where a split may rest between its steps."""
    monkeypatch.setattr("felixresp.shards.grow.split._SHORT_IDLE_TIMEOUT", "select")
    monkeypatch.setattr("felixresp.shards.grow.split._BEGIN", "begin")
    on_map(database, lambda table: table.create(1))
    return database


@contextmanager
def splitting(url, place=""):
    """Yields a function that runs a step. The block's end is the death of grow."""
    parent, new = even_shards(1)[0], even_shards(2)[1]._replace(place=place)
    split, epochs = Split(Address(url, ALONE), parent, new, TransferReport()), []

    async def step(name):
        result = await getattr(split, name)(*epochs * (name == "commit"))
        if name == "take_over":
            epochs.append(result)

    async def close():
        split.close()
        await asyncio.sleep(0)

    with asyncio.Runner() as runner:
        try:
            yield lambda *names: [runner.run(step(name)) for name in names]
        finally:
            runner.run(close())


def grow(url, count, *flags):
    return main(["shards", "grow", url, str(count), ALLOW, *flags])


def keys_of_all(url):
    found = {}
    for shard in on_map(url, lambda table: table.survey()).shards:
        with closing(ShardHarness(url, shard.id, shard.place)) as harness:
            own = harness.keys()
        assert own.keys().isdisjoint(found)
        found |= own
    return found


@pytest.mark.parametrize(
    "last",
    [pytest.param(s, marks=() if s == "commit" else pytest.mark.slow) for s in STEPS],
)
def test_grow_and_the_owner_die_after_a_step(store, last):
    with closing(ShardHarness(store)) as harness:
        harness.everything()
        with splitting(store) as run:
            for step in STEPS[: STEPS.index(last) + 1]:
                if STEPS.index(step) <= STEPS.index("take_over"):
                    harness.work()
                    before = harness.keys()
                if step == "take_over":
                    harness.store.close()
                run(step)
        harness.crash() if harness.store._joined else harness.stop()
        is_split = last in ("commit", "release")
        assert harness.store.slots[:2] == (0, 8191 if is_split else 16383)
        if not is_split:
            harness.work()
            before = harness.keys()

    assert grow(store, 2) == 0

    assert query(store, SLOTS) == [(0, 0, 8191), (1, 8192, 16383)]
    assert keys_of_all(store) == before


@pytest.mark.slow
def test_a_clone_outlasts_checkpoints_and_a_crash_of_the_owner(store):
    with closing(ShardHarness(store)) as harness, splitting(store) as run:
        harness.everything()
        harness.work()
        run("prepare", "copy", "announce")
        harness.work()
        harness.crash()
        harness.work()
        before = harness.keys()
        harness.store.close()
        run("take_over", "commit", "release")

    assert keys_of_all(store) == before
    with closing(ShardHarness(store, 1)) as harness:
        assert harness.found.clean
    with closing(PostgresHarness(store, small())) as harness, pytest.raises(Sharded):
        harness.open()


def test_a_dead_grow_keeps_no_frames_and_asks_nothing_of_the_nodes(store):
    def survey():
        found = on_map(store, lambda table: table.survey())
        return [clone.id for clone in found.clones], found.cloned

    def frames():
        harness.work()
        return len(query(store, "select from felixresp.frame where partition = 0"))

    with closing(ShardHarness(store)) as harness:
        with splitting(store) as run:
            run("prepare", "copy", "announce")
            execute(store, "update felixresp.shard set cloned = true")
            assert survey() == ([1], [0])
            assert [frames(), frames()] == [2, 4]
        until(lambda: not query(store, LOCKS))

        assert survey() == ([], [])
        assert frames() <= 2


@pytest.mark.parametrize("later_frames", [0, 1])
def test_a_clone_that_lacks_a_frame_is_given_up(store, later_frames):
    """A checkpoint may cover a frame that a crash kept from being written."""
    with closing(ShardHarness(store)) as harness, splitting(store) as run:
        run("prepare", "copy", "announce")
        lost = harness.add(1)
        assert harness.store.checkpoint(wait=True)
        last = harness.add(later_frames)
        harness.store.close()
        execute(store, f"delete from felixresp.frame where seq = {lost}")
        execute(store, f"update felixresp.partition set seq = {last - (last == lost)}")

        with pytest.raises(Outdated, match="is missing"):
            run("take_over")


def test_a_standby_of_an_earlier_attempt_never_sees_half_a_copy(store, monkeypatch):
    async def copy_records(clone, copy=Clone.copy_records):
        more = await copy(clone)
        seen.add(len(await asyncio.to_thread(query, store, CLONED)))
        return more

    seen = set()
    monkeypatch.setattr("felixresp.shards.grow.clone.Clone.copy_records", copy_records)
    with closing(ShardHarness(store)) as harness, splitting(store) as run:
        harness.append(3, size=2**20)
        harness.commit()
        harness.finish()
        harness.work()
        run("prepare", "copy")

    assert seen == {0, len(query(store, CLONED))}


@pytest.mark.slow
@pytest.mark.parametrize("sharded", [True, False])
def test_a_server_that_takes_over_before_the_commit_prevents_it(store, sharded):
    """With a second PostgreSQL the lock on the shard can go while the map's stays."""
    with closing(ShardHarness(store)) as harness, splitting(store) as run:
        harness.store.close()
        run("prepare", "copy", "announce", "take_over")
        query(store, f"{DISCONNECT_OTHERS} and state = 'idle in transaction'")
        with closing(
            ShardHarness(store) if sharded else PostgresHarness(store, small())
        ) as new:
            if not sharded:
                new.open()

            with pytest.raises(Outdated, match="took the shard over"):
                run("commit")
    assert query(store, SLOTS) == [(0, 0, 16383)]


@pytest.mark.slow
def test_half_of_the_shards_go_to_the_second_database(postgres, store):
    with closing(ShardHarness(store)) as harness:
        harness.work()
        before = harness.keys()
    with new_database(postgres) as second:
        assert grow(store, 4, "--to", second) == 0

        places = query(store, "select place from felixresp.shard order by id")
        assert places == [(None,), (None,), (second,), (second,)]
        assert keys_of_all(store) == before


@pytest.mark.parametrize(
    ("statement", "count", "reason"),
    [
        (
            "insert into node values ('x', 'old', 6379, 0, 0, 0, now() + '1 h')",
            2,
            "old:6379 runs without --shards",
        ),
        (
            "insert into report values (0, 0, 0, extract(epoch from now()), '', 0)",
            2,
            "pass --force",
        ),
        ("select", 64, "raise max_connections"),
        ("drop table shard", 2, "has no shards"),
        (
            "create schema felixresp_1; create table felixresp_1.cluster as"
            " select 'other' as secret; create table felixresp_1.partition as"
            " select 0 as epoch",
            2,
            "has data that is not in this store's map",
        ),
    ],
)
def test_refusals(store, capsys, statement, count, reason):
    execute(store, f"set search_path = felixresp; {statement}")

    assert grow(store, count) == 1

    assert reason in capsys.readouterr().err
    assert query(store, "select format from felixresp.cluster") == [(2,)]
    if "--force" in reason:
        assert grow(store, count, "--force") == 0
        assert grow(store, 1) == 1
        assert "never merged" in capsys.readouterr().err


def test_the_map_gets_no_password():
    store = "postgresql://a:s%40t@one/db"
    assert place_of("postgresql://b:s%40t@two,three/db", store) == (
        "postgresql://b@two,three/db"
    )
    assert place_of("postgresql://two/db?password=s%40t&sslmode=require", store) == (
        "postgresql://two/db?sslmode=require"
    )
    with pytest.raises(StoreError, match="one password"):
        place_of("postgresql://b:other@two/db", store)
    with pytest.raises(StoreError, match="sslpassword"):
        place_of("postgresql://b@two/db?sslpassword=other", store)
