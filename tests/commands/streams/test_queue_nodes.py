"""Jobs of some KB share the nodes of a queue. Other streams keep Redis's boundaries."""

from __future__ import annotations

import pytest

from felixresp.config import Settings
from felixresp.engine.streams.stream_settings import QUEUE, StreamSettings
from tests.storage.harness import JournalHarness

pytestmark = pytest.mark.slow(everywhere=True)


def add(driver, count, size=2100, key="s"):
    for _ in range(count):
        driver.run(f"XADD {key} * job {'x' * size}")


def node_lengths(driver, key=b"s"):
    return [node.count for node in driver.keyspace.databases[0][key].nodes]


@pytest.mark.parametrize(
    ("size", "lengths"),
    [
        (1000, [8, 4]),
        (4000, [8, 4]),
        (5000, [6, 6]),
        (16_000, [2] * 6),
        (17_000, [1] * 12),
        (40_000, [1] * 12),
    ],
)
def test_a_node_takes_eight_jobs_or_eight_times_the_limit(driver, size, lengths):
    driver.run("CONFIG SET stream-retention queue")

    add(driver, 12, size)

    assert node_lengths(driver) == lengths


@pytest.mark.parametrize("retention", ["auto", "limits", "acked"])
def test_other_streams_keep_the_limit(driver, retention):
    driver.run(f"CONFIG SET stream-retention {retention}")

    add(driver, 3)

    assert node_lengths(driver) == [1, 1, 1]


def test_small_jobs_have_the_nodes_of_any_stream(driver):
    add(driver, 100, 100, "plain")
    driver.run("CONFIG SET stream-retention queue")

    add(driver, 100, 100)

    assert node_lengths(driver) == node_lengths(driver, b"plain")


@pytest.mark.parametrize(
    ("setting", "lengths"),
    [
        ("stream-node-max-entries 5", [5, 5, 5, 5]),
        ("stream-node-max-bytes 0", [20]),
        ("stream-node-max-bytes 1024", [3] * 6 + [2]),
        ("stream-node-max-bytes 32kb", [15, 5]),
    ],
)
def test_the_settings_apply_to_a_queue(driver, setting, lengths):
    driver.run(f"CONFIG SET stream-retention queue {setting}")

    add(driver, 20)

    assert node_lengths(driver) == lengths


def test_a_change_of_retention_applies_from_the_next_entry(driver):
    add(driver, 2)
    driver.run("XCFGSET s RETENTION QUEUE")
    add(driver, 2)
    driver.run("XCFGSET s RETENTION AUTO")
    add(driver, 2)

    assert node_lengths(driver) == [1, 3, 1, 1]


def test_an_approximate_trim_removes_eight_jobs_at_a_time(driver):
    driver.run("CONFIG SET stream-retention queue")
    add(driver, 20)

    assert driver.show("XTRIM s MAXLEN ~ 5 LIMIT 7 KEEPREF") == 0
    assert driver.show("XTRIM s MAXLEN ~ 5 KEEPREF") == 8


def test_a_copy_of_a_queue_goes_on_filling_its_node(driver):
    add(driver, 1)
    driver.run("XCFGSET s RETENTION QUEUE")
    driver.run("COPY s copy")

    add(driver, 8, key="copy")

    assert node_lengths(driver, b"copy") == [8, 1]


@pytest.mark.parametrize("end", ["crash", "stop"])
def test_a_restart_keeps_the_nodes_and_goes_on_filling_the_last(tmp_path, end):
    harness = JournalHarness(tmp_path, Settings(journal_segment_bytes=2**20))
    harness.open()
    harness.append(2, size=2100)
    harness.stream().configure(StreamSettings(retention=QUEUE))
    harness.append(10, size=2100)
    harness.commit()

    getattr(harness, end)()
    harness.append(6, size=2100)

    assert [node.count for node in harness.stream().nodes] == [1, 8, 8, 1]
    harness.close()


@pytest.mark.parametrize("removal", ["DEL s", "XTRIM s MAXLEN 0 KEEPREF", "FLUSHALL"])
def test_only_the_last_node_counts_for_the_reserve_on_the_disk(driver, removal):
    footprint = driver.keyspace.footprint
    driver.run("CONFIG SET stream-retention queue")
    add(driver, 7, 4000)
    assert footprint.last_nodes_bytes() // 4000 == 7
    add(driver, 3, 4000)
    assert footprint.last_nodes_bytes() // 4000 == 2

    driver.run(removal)

    assert footprint.last_nodes_bytes() == 0
