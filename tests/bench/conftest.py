"""Smoke tests ignore the numbers, so they skip what keeps a measurement steady."""

from __future__ import annotations

import os

import pytest

from tests.bench.harness import process


@pytest.fixture(autouse=True)
def _impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process, "LOOK_EVERY_S", 0.01)
    monkeypatch.setattr(os, "sync", lambda: None)
