"""Run programs in the simulation of macOS or Windows: see simulation/."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

from tests.support.repository import ROOT

DEADLINE_S = 120


class Simulated:
    """Programs run in ``directory``."""

    def __init__(self, system: str, directory: Path) -> None:
        self.directory = directory
        self._log = directory / "simulation.log"
        self.variables = {
            "PYTHONPATH": f"{Path(__file__).with_name('simulation')}:{ROOT}",
            "SIMULATED_SYSTEM": system,
            "SIMULATION_LOG": str(self._log),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "PYTEST_PLUGINS": "felixresp.pytest_plugin",
        }

    def noted(self, what: str) -> list[str]:
        """The IDs of the processes that ``started``, or the files of each ``fsync`` or
        ``F_FULLFSYNC``."""
        return re.findall(f"^{what} (.*)", self._log.read_text(), re.MULTILINE)

    def run(self, *args: str, stdin: str = "", status: int = 0) -> str:
        """What Python prints with these arguments."""
        done = subprocess.run(
            [sys.executable, *args],
            cwd=self.directory,
            env=os.environ | self.variables,
            input=stdin,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=DEADLINE_S,
            check=False,
        )
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr

    def felixresp(self, *args: str, status: int = 0) -> str:
        said = self.run("-m", "felixresp", *args, status=status)
        assert "Traceback" not in said
        assert "unexpected" not in said
        return said

    @contextmanager
    def start(self, *args: str) -> Iterator[subprocess.Popen[str]]:
        with subprocess.Popen(
            [sys.executable, *args],
            cwd=self.directory,
            env=os.environ | self.variables,
            stdout=subprocess.PIPE,
            text=True,
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def dashboard(self, url: str) -> str:
        """The first page and the metrics."""
        with self.start("-m", "felixresp", "web", url, "--port", "0") as web:
            assert web.stdout
            address = web.stdout.readline().split()[-1]
            pages = (address, f"{address}metrics")
            return "".join(map(fetch, pages))

    def build(self, core: str, status: int = 0) -> str:
        """What the build says when pip asks it to compile."""
        code = f"""
import os, pathlib
os.environ["FELIX_CORE"] = {core!r}
from core_build.install import install_core
files = install_core(pathlib.Path("wheel"))
print("extensions:", [file for file in files if file.suffix != ".txt"])
"""
        return self.run("-c", code, status=status)


def fetch(url: str) -> str:
    with urlopen(url, timeout=DEADLINE_S) as page:
        return str(page.read().decode())
