"""A standby frees what its primary deletes, without a garbage collection."""

import weakref
from contextlib import closing

import pytest

from felixresp.system.gc_tuning import gc_paused
from tests.storage.following.standby import Standby
from tests.storage.following.test_random import Primary
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness
from tests.support.cycles import no_cycles


@pytest.mark.slow
def test_following_leaves_no_cycle(database):
    with closing(PostgresHarness(database, small(checkpoint_bytes=2**30))) as harness:
        harness.open()
        primary = Primary(harness, 0)
        with closing(Standby(harness)) as standby, no_cycles():
            for end in (primary.fail_checkpoint, primary.end_checkpoint) * 2:
                primary.run(60)
                primary.begin_checkpoint()
                primary.driver.call("DEL", "stream0", "list0")
                standby.catch_up()
                end()
                standby.catch_up()


@pytest.mark.slow
def test_a_takeover_frees_the_index_of_its_replay(database):
    with closing(PostgresHarness(database, small(checkpoint_bytes=2**30))) as harness:
        harness.open()
        with closing(Standby(harness)) as standby, gc_paused():
            Primary(harness, 0).run(20)
            replay = weakref.ref(standby.following._replay)
            assert standby.take_over()
            del standby.following

            assert replay() is None
