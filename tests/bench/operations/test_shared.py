"""Both stores are loaded; numbers are not looked at."""

from __future__ import annotations

import pytest

from tests.bench.operations import shared
from tests.support.needs import REFERENCE_REDIS, needs

pytestmark = needs("gcc", REFERENCE_REDIS, "initdb")


@pytest.mark.slow
def test_one_and_two_standbys_have_a_row() -> None:
    *_, one, two = shared.measure(rounds=1, messages=200)

    assert [line.split()[1] for line in (one, two)] == ["2", "3"]
    assert all(float(line.split()[3]) > 0 for line in (one, two))
