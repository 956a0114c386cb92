"""A sample of the faults, by FELIXRESP_SEED."""

from __future__ import annotations

import pytest

from tests.crash.partitions.faults import FAULTS
from tests.crash.partitions.run import NEEDS, Plan, run, shuffled_faults
from tests.support.needs import needs
from tests.support.seeds import SEED, rounds

pytestmark = [pytest.mark.long, needs(*NEEDS)]


def test_one_primary_stays_correct_and_its_clients_are_served(tmp_path):
    # In this fault a node takes connections that it cannot serve, unless it refuses.
    faults = ["no_postgresql", *shuffled_faults(SEED)[: rounds(1)]]

    assert run(Plan(faults, SEED), tmp_path) == []


def test_shards_stay_correct_and_their_clients_are_served(tmp_path):
    bounded = [name for name in shuffled_faults(SEED) if FAULTS[name].bounded]
    faults = bounded[-rounds(1) :]

    assert run(Plan(faults, SEED, shards=2), tmp_path) == []
