"""A driver whose stream ``s`` has the due field ``due``, and three entries a node."""

from __future__ import annotations

import pytest

from tests.commands.driver import Driver


@pytest.fixture
def driver() -> Driver:
    driver = Driver()
    driver.settings.stream_node_max_entries = 3
    driver.script("XGROUP CREATE s g $ MKSTREAM\nXCFGSET s DUE-FIELD due")
    return driver
