"""The waits of both servers are measured; numbers are not looked at."""

from __future__ import annotations

import pytest

from tests.bench.operations import gaps
from tests.support.needs import REFERENCE_REDIS, needs

pytestmark = needs(REFERENCE_REDIS)


@pytest.mark.long
def test_a_row_has_the_wait_of_both_servers() -> None:
    *_, row = gaps.measure(["XPENDING"], scale=0.001)

    name, ours, theirs, peer = (cell.strip() for cell in row.strip("|").split("|"))
    assert name == "200 claims: XPENDING IDLE"
    assert peer.split()[0] in ("Redis", "Valkey")
    assert float(ours) >= 0
    assert float(theirs) >= 0
