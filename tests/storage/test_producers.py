"""Idempotent IDs over restarts: in the journal, and in records that do not grow."""

from __future__ import annotations

import tempfile
from pathlib import Path

import lmdb
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from felixresp.engine.streams.producers import configure
from tests.storage.harness import JournalHouse, small

DURATION_MS = 100_000


def pass_time(house: JournalHouse, ms: int) -> None:
    house.now_ms += ms
    while (due := house.keyspace.ledger.next_deadline()) and due <= house.now_ms:
        house.keyspace.run_due_timers(house.now_ms)


def stored(house: JournalHouse) -> int:
    """How many IDs a stopped store's database has."""
    with (
        lmdb.open(str(house.directory / "lmdb"), max_dbs=16) as env,
        env.begin() as txn,
    ):
        entries: int = txn.stat(env.open_db(b"iids", txn))["entries"]
        return entries


@pytest.mark.parametrize("checkpoint", [False, True])
@pytest.mark.parametrize("clean", [False, True])
def test_an_entry_sent_again_after_a_restart_is_not_added(
    house: JournalHouse, checkpoint: bool, clean: bool
) -> None:
    id_ = house.produce(b"shop", b"1")
    house.commit()
    if checkpoint:
        house.checkpoint()

    house.stop() if clean else house.crash()

    assert house.produce(b"shop", b"1") == id_
    assert house.stream().length == 1


def test_a_checkpoint_stores_the_ids_that_are_new(house: JournalHouse) -> None:
    for number in range(50):
        house.produce(b"shop", b"%d" % number)
    house.checkpoint()

    house.append()
    assert house.stream().snapshot().producers is None
    house.produce(b"shop", b"one more")
    snapshot = house.stream().snapshot().producers

    assert snapshot is not None
    assert [one.iid for one in snapshot.tracked.values()] == [b"one more"]
    assert snapshot.dropped == []


def test_ids_that_come_and_go_between_checkpoints_cost_nothing(
    house: JournalHouse,
) -> None:
    configure(house.stream(), 100, 2)
    for number in range(50):
        house.produce(b"shop", b"%d" % number)

    snapshot = house.stream().snapshot().producers

    assert snapshot is not None
    assert len(snapshot.tracked) == 2
    assert snapshot.dropped == []


def test_records_go_with_their_ids(house: JournalHouse) -> None:
    for number in range(5):
        house.produce(b"shop", b"%d" % number)
        house.produce(b"shop", b"%d" % number, b"dropped")
    house.commit()
    house.store.close()
    assert stored(house) == 10
    house._start()
    house.resume()

    house.keyspace.drop(house.stream(b"dropped"))
    pass_time(house, DURATION_MS + 1000)
    house.produce(b"shop", b"0")
    house.commit()
    house.store.close()

    assert stored(house) == 1


steps = st.lists(
    st.tuples(
        st.sampled_from([b"shop", b"till"]),
        st.integers(0, 5),  # the idempotent ID
        st.sampled_from([0, 0, 700, 2500]),  # time passes before
        st.sampled_from([0, 0, 3000]),  # it was added so long ago
        st.sampled_from(["", "", "", "checkpoint", "crash"]),
    ),
    max_size=30,
)


@given(steps)
@settings(max_examples=15)
def test_what_is_given_up_in_time_is_given_up_after_a_restart(
    steps: list[tuple[bytes, int, int, int, str]],
) -> None:
    with tempfile.TemporaryDirectory() as directory:
        house = JournalHouse(Path(directory), small(checkpoint_bytes=2**30))
        house.open()
        configure(house.stream(), 2, 3)
        for pid, iid, passed_ms, ago_ms, then in steps:
            pass_time(house, passed_ms)
            house.produce(pid, b"%d" % iid, ago_ms=ago_ms)
            house.commit()
            if then == "checkpoint":
                house.checkpoint()
            if then == "crash":
                house.crash()
                house.resume()
        house.commit()
        before = house.describe()

        house.crash()

        assert house.describe() == before
        house.store.close()
