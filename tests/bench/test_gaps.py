"""The waits of both servers are measured; numbers are not looked at."""

from __future__ import annotations

from tests.bench import gaps
from tests.needs import needs

pytestmark = needs("redis-server")


def test_a_row_has_the_wait_of_both_servers() -> None:
    *_, row = gaps.measure(["XPENDING"], scale=0.001)

    name, ours, theirs = (cell.strip() for cell in row.strip("|").split("|"))
    assert name == "200 claims: XPENDING IDLE"
    assert float(ours) >= 0
    assert float(theirs) >= 0
