"""What is deleted or checkpointed leaves nothing behind that no limit covers."""

from __future__ import annotations

import gc
from contextlib import closing, contextmanager

import pytest

from felixresp.engine.groups.stats.rate_sampler import RateSampler
from felixresp.engine.rates import next_minute
from tests.commands.driver import Driver
from tests.engine.memory.test_shapes import Filled


@contextmanager
def only_new_objects():
    """As in a server, whose older objects are frozen."""
    gc.freeze()
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


@pytest.mark.parametrize(
    "shape",
    [
        "a stream for each job", "claims of one entry", "retries", "unique values",
        "dead letters with a history", "idempotent IDs", "producers",
    ],
)  # fmt: skip
def test_cycles_come_only_from_deletions_and_are_counted(tmp_path, shape):
    with closing(Filled(tmp_path)) as data, only_new_objects():
        data.fill(shape, 0.1)
        data.rest()
        assert gc.collect() == 0

        data.run_all([b"DEL", key] for key in list(data.keyspace.keys(0)))
        data.rest()

        assert gc.collect() <= 2 * data.keyspace.ledger.garbage


def test_deleted_consumers_are_counted(tmp_path):
    with closing(Filled(tmp_path)) as data, only_new_objects():
        data.fill("consumers that have polled", 0.1)
        names = list(data.keyspace.get(0, b"s").groups[b"g"].consumers)

        data.run_all([b"XGROUP", b"DELCONSUMER", b"s", b"g", name] for name in names)
        data.rest()

        assert gc.collect() <= 2 * data.keyspace.ledger.garbage


@pytest.mark.parametrize("deletion", ["DEL s", "FLUSHALL", "XGROUP DESTROY s g"])
def test_the_last_hours_rates_go_with_their_stream_or_group(deletion):
    driver = Driver()
    driver.script("""
        XGROUP CREATE s g 0 MKSTREAM
        XADD s 1-0 f v
        XREADGROUP GROUP g c STREAMS s >
        XACK s g 1-0
    """)
    ledger, stream = driver.keyspace.ledger, driver.keyspace.stream(0, b"s")
    numbers = stream.number, stream.groups[b"g"].number
    RateSampler().run(ledger, next_minute(driver.now_ms))
    assert [ledger.rates.last(number) for number in numbers] == [1, 1]

    driver.run(deletion)

    stream_stays = "XGROUP" in deletion
    assert [ledger.rates.last(number) for number in numbers] == [stream_stays, 0]
