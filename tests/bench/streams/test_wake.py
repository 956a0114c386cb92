"""The wakes of both servers are timed; numbers are not looked at."""

from __future__ import annotations

import pytest

from tests.bench.streams import wake
from tests.support.needs import REFERENCE_REDIS, needs

pytestmark = needs(REFERENCE_REDIS)


def test_every_kind_of_blocked_reader_has_a_row(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(wake, "TURN", 10)

    lines = wake.measure(entries=20)

    _, _, *rows = [line for line in lines if line.startswith("|")]
    assert [row.split()[1] for row in rows] == [r for r in wake.READERS for _ in "br"]
