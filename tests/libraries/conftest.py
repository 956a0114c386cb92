"""The scripts of Node.js, with their libraries."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.needs import require

SCRIPTS = Path(__file__).with_name("node")


@pytest.fixture(scope="session")
def scripts(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The scripts, with their libraries beside them."""
    require("node", "npm")
    directory = tmp_path_factory.mktemp("node")
    for path in (*SCRIPTS.glob("*.mjs"), SCRIPTS / "package.json"):
        shutil.copy(path, directory)
    install = "npm", "install", "--silent", "--no-audit"
    install += "--fetch-retries=1", "--fetch-timeout=60000"
    if subprocess.run(install, cwd=directory, check=False).returncode:
        pytest.skip("needs npm's registry: try npm install in tests/libraries/node")
    return directory
