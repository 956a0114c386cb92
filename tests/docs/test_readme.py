"""README.md: its example runs, and a package index can show it."""

from __future__ import annotations

import re
import runpy
import shlex
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.server_process import ServerProcess
from tests.worker.running import LIMIT_S, program

ROOT = Path(__file__).parents[2]


def test_the_worker_runs_the_job_that_the_next_line_enqueues(tmp_path):
    text = (ROOT / "README.md").read_text()
    (worker,) = re.findall(r"(?ms)^```python\n(.*?)^```", text)
    (enqueue,) = re.findall(r"(?m)^python (-c .*)", text)

    with ServerProcess.start(tmp_path) as server:
        enqueue = enqueue.replace("Redis()", f"Redis(port={server.port})")
        subprocess.run(
            [sys.executable, *shlex.split(enqueue)], check=True, timeout=LIMIT_S
        )
        worker = worker.replace("print(", "worker.stop(); print(")  # After one job.
        with program(worker.replace("redis://localhost:6379", server.url)) as process:
            printed, _ = process.communicate(timeout=LIMIT_S)

    assert printed == "sending to ann@example.com\n"


def test_the_description_of_the_package_has_no_link_that_leads_nowhere(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    told: dict[str, object] = {}
    tools = SimpleNamespace(Extension=object, build_ext=object, setup=told.update)
    monkeypatch.setitem(sys.modules, "setuptools", tools)
    monkeypatch.setitem(sys.modules, "setuptools.command.build_ext", tools)
    monkeypatch.setenv("FELIX_CORE", "python")
    monkeypatch.chdir(ROOT)

    runpy.run_path("setup.py")

    text = str(told["long_description"])
    assert "| Tutorial |" in text
    assert not re.search(r"^!", text, re.MULTILINE)
    assert re.findall(r"\]\((?!https?:)", text) == []
