"""This release's workers finish the jobs that an earlier release left."""

from __future__ import annotations

import os
import runpy
import shutil
import signal
import subprocess
import sys
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from tests.celery.running import ALONE
from tests.support.server_process import ServerProcess, environment
from tests.support.waiting import until

HERE = Path(__file__).parent
ARCHIVES = sorted(HERE.glob("*/unfinished.tgz"))
BEGUN = ["approval began", "total began"]
FINISHED = ["approved by ann", "celery waited", "mail to bob", "total 30"]


@contextmanager
def running(directory: Path, module: str, *words: str):
    command = sys.executable, "-m", module, *words
    with subprocess.Popen(
        command, cwd=directory, env=environment(), start_new_session=True
    ) as process:
        try:
            yield
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def approve(job_id: str) -> None:
    shop = runpy.run_path(str(HERE / "shop.py"), run_name="shop")
    with closing(shop["app"]):
        shop["approval"].get_result(job_id).signal("who", "ann")


@pytest.mark.slow
@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.parent.name)
def test_unfinished_jobs_finish_and_no_step_runs_twice(archive, tmp_path, monkeypatch):
    def notes() -> list[str]:
        return sorted((tmp_path / "notes").read_text().splitlines())

    subprocess.run(["tar", "-xzf", archive, "-C", tmp_path], check=True)
    for name in ("shop.py", "celery_shop.py"):
        shutil.copy(HERE / name, tmp_path)
    assert notes() == BEGUN

    with ServerProcess.start(tmp_path / "data") as server:
        monkeypatch.setenv("SHOP_URL", server.url)
        # Before a worker runs: by now the wait's timeout may have passed.
        approve((tmp_path / "approval").read_text())
        with (
            running(tmp_path, "felixresp", "worker", "shop:app"),
            running(tmp_path, "celery", "-Acelery_shop", "worker", "-Psolo", *ALONE),
        ):
            until(lambda: set(FINISHED) <= set(notes()))

    assert notes() == sorted(BEGUN + FINISHED)
