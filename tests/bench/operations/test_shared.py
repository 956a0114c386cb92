"""Each store is loaded; rates are not looked at."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.bench.operations import shared
from tests.support.needs import REFERENCE_REDIS, needs

pytestmark = needs("gcc", REFERENCE_REDIS, "initdb")
DELAY_MS = 20


@pytest.mark.long
@pytest.mark.parametrize("standbys", [1, 2])
def test_a_distant_enqueue_waits_for_the_primary_and_for_its_standby(
    monkeypatch: pytest.MonkeyPatch, standbys: int
) -> None:
    # Without a worker, no enqueue waits for another client's commit.
    single = shared.LOADS["single"]
    alone = replace(single.shape, mode="xadd", messages=5)
    monkeypatch.setitem(shared.LOADS, "single", replace(single, shape=alone))

    _, _, header, _, *rows = shared.measure(["single"], 1, 0.2, DELAY_MS, standbys)

    assert [row.count("|") for row in rows] == [header.count("|")] * 3
    *_, p50_ms, _p99_ms, _ = rows[-1].split("|")
    assert float(p50_ms) > 1.9 * DELAY_MS  # The histogram rounds by up to 3%.
