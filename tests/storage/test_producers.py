"""Idempotent IDs over restarts: in the journal, and in records that do not grow."""

from __future__ import annotations

import tempfile
from pathlib import Path

import lmdb
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from felixresp.engine.streams.producers import configure
from tests.storage.harness import JournalHarness, small

DURATION_MS = 100_000


def pass_time(harness: JournalHarness, ms: int) -> None:
    harness.now_ms += ms
    while (due := harness.keyspace.ledger.next_deadline()) and due <= harness.now_ms:
        harness.keyspace.run_due_timers(harness.now_ms)


def stored(harness: JournalHarness) -> int:
    """How many IDs a stopped store's database has."""
    with (
        lmdb.open(str(harness.directory / "lmdb"), max_dbs=16) as env,
        env.begin() as txn,
    ):
        entries: int = txn.stat(env.open_db(b"iids", txn))["entries"]
        return entries


@pytest.mark.parametrize("checkpoint", [False, True])
@pytest.mark.parametrize("clean", [False, True])
def test_an_entry_sent_again_after_a_restart_is_not_added(
    harness: JournalHarness, checkpoint: bool, clean: bool
) -> None:
    id_ = harness.produce(b"shop", b"1")
    harness.commit()
    if checkpoint:
        harness.checkpoint()

    harness.stop() if clean else harness.crash()

    assert harness.produce(b"shop", b"1") == id_
    assert harness.stream().length == 1


def test_a_checkpoint_stores_the_ids_that_are_new(harness: JournalHarness) -> None:
    for number in range(50):
        harness.produce(b"shop", b"%d" % number)
    harness.checkpoint()

    harness.append()
    assert harness.stream().snapshot().producers is None
    harness.produce(b"shop", b"one more")
    snapshot = harness.stream().snapshot().producers

    assert snapshot is not None
    assert [one.iid for one in snapshot.tracked.values()] == [b"one more"]
    assert snapshot.dropped == []


def test_ids_that_come_and_go_between_checkpoints_cost_nothing(
    harness: JournalHarness,
) -> None:
    configure(harness.stream(), 100, 2)
    for number in range(50):
        harness.produce(b"shop", b"%d" % number)

    snapshot = harness.stream().snapshot().producers

    assert snapshot is not None
    assert len(snapshot.tracked) == 2
    assert snapshot.dropped == []


def test_records_go_with_their_ids(harness: JournalHarness) -> None:
    for number in range(5):
        harness.produce(b"shop", b"%d" % number)
        harness.produce(b"shop", b"%d" % number, b"dropped")
    harness.commit()
    harness.store.close()
    assert stored(harness) == 10
    harness._start()
    harness.resume()

    harness.keyspace.drop(harness.stream(b"dropped"))
    pass_time(harness, DURATION_MS + 1000)
    harness.produce(b"shop", b"0")
    harness.commit()
    harness.store.close()

    assert stored(harness) == 1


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


@pytest.mark.slow
@given(steps)
@settings(max_examples=15)
def test_what_is_given_up_in_time_is_given_up_after_a_restart(
    steps: list[tuple[bytes, int, int, int, str]],
) -> None:
    with tempfile.TemporaryDirectory() as directory:
        harness = JournalHarness(Path(directory), small(checkpoint_bytes=2**30))
        harness.open()
        configure(harness.stream(), 2, 3)
        for pid, iid, passed_ms, ago_ms, then in steps:
            pass_time(harness, passed_ms)
            harness.produce(pid, b"%d" % iid, ago_ms=ago_ms)
            harness.commit()
            if then == "checkpoint":
                harness.checkpoint()
            if then == "crash":
                harness.crash()
                harness.resume()
        harness.commit()
        before = harness.describe()

        harness.crash()

        assert harness.describe() == before
        harness.store.close()
