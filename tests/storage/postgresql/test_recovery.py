"""The next owner goes on where the last one ended."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness
from tests.support.postgresql import DISCONNECT_OTHERS, execute


@pytest.fixture
def owner(database: str) -> Iterator[PostgresHarness]:
    harness = PostgresHarness(
        database, small(checkpoint_bytes=2**30, cache_max_bytes=2**30)
    )
    harness.open()
    yield harness
    harness.close()


@pytest.mark.parametrize("end", [PostgresHarness.crash, PostgresHarness.stop])
@pytest.mark.parametrize("disconnects", [False, True])
def test_what_follows_a_checkpoint_that_overtook_its_frames_is_kept(
    owner: PostgresHarness, database: str, end: Callable[..., object], disconnects: bool
) -> None:
    """Nothing is sent while a checkpoint is waited for, as by SAVE or at a stop."""
    owner.add(1)
    for _ in range(2):
        owner.append()
        owner.commit()
        assert owner.store.checkpoint(wait=True)
    end(owner)
    if disconnects:  # Then it asks whether its first frame was written.
        owner.store._commits.verify()
        owner.finish()
        execute(database, DISCONNECT_OTHERS)

    owner.add(3)
    owner.crash()

    assert owner.failures == []
    assert owner.stream().length == 6
