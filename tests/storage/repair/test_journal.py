"""What a repair makes of a damaged journal, and how an intact one helps."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from tests.storage.repair.samples import (
    Contents,
    Layout,
    contents,
    find_in_journal,
    flip,
    overwrite,
)
from tests.storage.repair.test_database import repaired


@pytest.fixture(scope="module")
def before(samples: Path) -> Contents:
    return contents(samples / "killed")


@pytest.mark.slow
def test_a_flipped_bit_and_a_lost_salt_cost_nothing(killed, before):
    flip(*find_in_journal(killed, b"jobs-2-20"))
    overwrite(find_in_journal(killed, b"jobs-3-20")[0], 0, bytes(512))

    report, after = repaired(killed, before)

    assert "a flipped bit" in report
    assert "its header" in report
    assert after == before


@pytest.mark.slow
def test_the_frames_after_a_ruined_one_are_kept(killed, before):
    flip(*find_in_journal(killed, b"jobs-2-20"), 0xFF)

    report, after = repaired(killed, before)

    lost = before.places.keys() - after.places.keys()
    assert b"jobs-2-20" in lost
    assert lost <= {b"jobs-2-%d" % n for n in range(15, 30)}
    assert "dropped: stream 'jobs': any entries after" in report
    for job, state in after.states.items():
        if job[0] == b"jobs" and before.states[job] != b"suspended":
            assert state == before.states[job]


@pytest.mark.slow
def test_a_lost_delivery_is_no_ack(killed, before):
    flip(*find_in_journal(killed, b"worker-2"), 0xFF)

    report, after = repaired(killed, before)

    assert before.states.keys() <= after.states.keys()
    assert "repeated: group 'a' of stream 'jobs': entries" in report


@pytest.mark.slow
def test_after_a_gap_no_pop_takes_another_element(killed, before):
    flip(*find_in_journal(killed, b"element-2-0"), 0xFF)

    report, after = repaired(killed, before)

    assert len(after.values[b"list"]) == len(before.values[b"list"]) - 300 + 40
    assert "repeated: list 'list': a pop or removal is undone (2 times)" in report


@pytest.mark.slow
def test_a_stream_whose_creation_is_lost_keeps_its_later_entries(killed, before):
    flip(*find_in_journal(killed, b"first-2"), 0xFF)

    report, after = repaired(killed, before)

    assert f"rebuilt: stream '{after.places[b'second-2'].decode()}'" in report


@pytest.mark.parametrize("missing", ["segment", "database"])
def test_a_missing_file_leaves_the_later_jobs(killed, before, missing):
    if missing == "segment":
        find_in_journal(killed, b"jobs-2-20")[0].unlink()
    else:
        shutil.rmtree(killed / "lmdb")

    report, after = repaired(killed, before)

    assert "dropped: " in report
    assert {job for job in before.places if b"-3-" in job} <= after.places.keys()


@pytest.mark.slow
def test_a_lost_end(killed, before):
    os.truncate(*find_in_journal(killed, b"short-3"))

    report, after = repaired(killed, before)

    assert "the end of the journal is missing" in report
    assert before.places.keys() - after.places.keys() == {b"short-3"}


@pytest.mark.slow
def test_the_journal_replaces_a_damaged_last_checkpoint(killed, before):
    layout = Layout(killed)
    layout.zero(*layout.pages["state"], *layout.pages["groups"])

    assert repaired(killed, before)[1] == before


@pytest.mark.slow
@pytest.mark.parametrize("percent", [35, 50, 65, 80])
def test_a_truncated_database_under_its_journal(killed, before, percent):
    path = Layout(killed).path
    os.truncate(path, path.stat().st_size * percent // 100)

    assert "damaged: data.mdb" in repaired(killed, before)[0]
