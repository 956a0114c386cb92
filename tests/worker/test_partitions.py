"""A queue of several streams."""

from __future__ import annotations

import pytest

from felixresp.engine.slots import SLOT_COUNT, hash_slot
from felixresp.worker import partition_for, partition_keys


def test_the_keys_of_partitions_never_change():
    tags = 3, 43, 2, 42, 1, 41, 0, 40

    assert partition_keys("jobs", 8) == [f"jobs:{{{tag}}}" for tag in tags]
    assert partition_keys("{shop}:jobs", 1) == ["{shop}:jobs"]
    assert partition_for("jobs", 8, "123456789") == "jobs:{0}"  # CRC-32 0xCBF43926.


@pytest.mark.parametrize("count", [2, 3, 64, 256])
def test_each_partition_has_its_own_range_of_slots(count):
    slots = [hash_slot(key.encode()) for key in partition_keys("jobs", count)]

    assert [slot * count // SLOT_COUNT for slot in slots] == list(range(count))


@pytest.mark.parametrize(("name", "count"), [("a", 0), ("a", 257), ("{a}", 2)])
def test_partitions_that_cannot_work_are_refused(name, count):
    with pytest.raises(ValueError, match=r"partitions is|brace"):
        partition_keys(name, count)
