"""The command that renews the manual's pictures still finds what it shows."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.docs.pictures.camera import take_pictures
from tests.support.needs import needs
from tests.support.repository import DOCS


@needs("chromium", "chromedriver")
@pytest.mark.long
def test_it_takes_every_picture_of_the_dashboard(tmp_path: Path) -> None:
    files = list(take_pictures(tmp_path, minutes=1))

    assert {file.name for file in DOCS.glob("web-*.png")} <= {f.name for f in files}
    assert len({file.read_bytes() for file in files}) == len(files)
