"""A sample of power cuts for each load, and the proof that a missing sync is found."""

from __future__ import annotations

import pytest

from tests.crash.power_cut.loads import LOADS
from tests.crash.power_cut.recording import Recording
from tests.crash.power_cut.run import sample, violations
from tests.support.needs import needs
from tests.support.sweeps import long_after

pytestmark = [pytest.mark.slow, needs("ptrace", "prlimit")]
CUTS = 14


@pytest.mark.parametrize("load", long_after(3, LOADS))
def test_a_power_cut_leaves_what_was_acknowledged(load, tmp_path) -> None:
    recording = Recording(load, tmp_path, seed=0)
    cases = sample(recording, CUTS, seed=0)

    assert len(cases) == CUTS
    assert list(violations(recording, cases, keep=tmp_path / "wrong")) == []


def test_no_power_cut_brings_a_deleted_user_back(tmp_path) -> None:
    recording = Recording("users", tmp_path, seed=0)
    cases = sample(recording, 600, seed=0, only="deleted users")

    assert list(violations(recording, cases)) == []
    for dropped in ("stored-users", "data$"):
        assert any(violations(recording, cases, dropped)), dropped


def test_dropped_syncs_are_noticed(tmp_path) -> None:
    recording = Recording("queues", tmp_path, seed=0)
    cases = sample(recording, 600, seed=0, only="jobs.*journal")
    cases = [case for case in cases if case.fate == "nothing"]

    # The server cannot know that these are lost, so only the comparison finds it.
    assert any("elements" in line for line in violations(recording, cases, "journal-"))
    for dropped in ("data.mdb", "lmdb$", "data$"):
        assert any(violations(recording, cases, dropped)), dropped
