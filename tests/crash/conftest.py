"""In pytest the load runs at full speed only around each fault."""

from __future__ import annotations

import pytest

from tests.crash import load


@pytest.fixture(autouse=True)
def _throttled_load(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(load, "LEAD_MAX", 200)
