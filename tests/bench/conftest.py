"""Nobody looks at the numbers of a test: it need not wait until a server rests."""

from __future__ import annotations

import pytest

from tests.bench.harness import process


@pytest.fixture(autouse=True)
def _impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process, "LOOK_EVERY_S", 0.01)
