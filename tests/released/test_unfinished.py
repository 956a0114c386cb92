"""This release's workers finish the jobs that an earlier release left."""

from __future__ import annotations

import json
import os
import runpy
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from felixresp.tasks import KeyStatus
from tests.celery.running import ALONE
from tests.cli.calls import Calls
from tests.released.versions import numbers
from tests.support.repository import ROOT
from tests.support.server_process import START_TIMEOUT_S, ServerProcess, environment
from tests.support.sweeps import long_after
from tests.support.waiting import until

HERE = Path(__file__).parent
ARCHIVES = sorted(HERE.glob("*/unfinished.tgz"), key=lambda p: numbers(p.parent.name))
# The notes that a release added, if any. An archive has the earlier jobs too.
BEGUN = {
    "0.4.0": ["approval began", "total began"],
    "0.5.0": [
        *("saga charges", "saga releases", "parallel charges", "parallel releases"),
        *("child charges", "double 1", "double 2", "hang 1"),
    ],
    "0.6.0": [
        *("patient charges", "patient alerts", "again charges", "again pays"),
        *("detour looks", "detour fetches", "advised charges", "advised releases"),
    ],
    "0.7.0": ["order 1 pays", "order 2 pays"],
    "0.8.0": ["limited waits in 1"],
    "0.9.0": ["hook 1 of bob"],
    "0.10.0": ["pooled pays"],
    "0.11.0": ["refunded charges", "refunded refunds", "undone refunds"],
}
FINISHED = {
    "0.4.0": ["approved by ann", "celery waited", "mail to bob", "total 30"],
    "0.5.0": [
        *("saga ends with 402 no money", "parallel ends", "parent gives up"),
        *("joined [2, 4] True", "hang 2"),
    ],
    "0.6.0": [
        *("patient charges", "patient ends", "again ends", "detour ends"),
        "advised ends",
    ],
    "0.7.0": ["order 2 ends"],
    "0.8.0": ["limited ends in 1", "label 7", "starter ends with label-7"],
    "0.9.0": ["hook 2 of bob", "hook 1 of ann", "hook 2 of ann"],
    "0.10.0": ["aliased ends", "pooled ends"],
    "0.11.0": ["refunded charges", "undone ends", "zoned Europe/Berlin"],
}
SUSPENDED = (
    *("saga", "parallel", "parent", "joined"),
    *("patient", "again", "detour", "order", "starter", "aliased", "pooled"),
    *("refunded", "undone"),
)
STATUSES = {
    **dict.fromkeys((*SUSPENDED, "advised", "limited"), "SUCCESSFUL"),
    **dict.fromkeys(("hook", "report", "zoned"), "SUCCESSFUL"),
    "hang": "CANCELLED",
    "code": "FAILED",
    "refunded": "FAILED",
}


def up_to(release: str, notes: dict[str, list[str]]) -> list[str]:
    included = [each for each in notes if numbers(each) <= numbers(release)]
    return [note for each in included for note in notes[each]]


def succeeded_orders(url: str) -> list[str]:
    listing = "jobs list default --state succeeded --task shop.order --json"
    return Calls(url).lines(*listing.split())


@contextmanager
def running(directory: Path, module: str, *words: str, release=()):
    """Run the checkout's code in the directory, or that of a release's wrapper."""
    command = *release, "env", "-C", directory, sys.executable, "-m", module, *words
    env = environment() | {"PYTHONPATH": str(ROOT)}  # A wrapper sets its own path.
    with subprocess.Popen(command, env=env, start_new_session=True) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def check_that_the_pause_holds_until_the_resume(shop, notes: Path) -> None:
    shop["send_hook"]("bob", 2).result(timeout=START_TIMEOUT_S)
    paused = shop["app"].key("hooks", "ann")
    assert paused.status() == KeyStatus(is_paused=True, waiting=2)

    paused.resume()

    until(lambda: "hook 2 of ann" in notes.read_text())
    sent = [line for line in notes.read_text().splitlines() if line.endswith("of ann")]
    assert sent == ["hook 1 of ann", "hook 2 of ann"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "archive", long_after(1, reversed(ARCHIVES)), ids=lambda path: path.parent.name
)
def test_unfinished_jobs_finish_and_no_step_runs_twice(archive, tmp_path, monkeypatch):
    def notes() -> list[str]:
        return sorted((tmp_path / "notes").read_text().splitlines())

    subprocess.run(["tar", "-xzf", archive, "-C", tmp_path], check=True)
    for name in ("shop.py", "celery_shop.py"):
        shutil.copy(HERE / name, tmp_path)
    release = archive.parent.name
    begun, finished = up_to(release, BEGUN), up_to(release, FINISHED)
    ids = {} if release == "0.4.0" else json.loads((tmp_path / "ids").read_text())
    if "report" in ids:
        finished.append("report s3 2027-07-01T09:00:00+02:00")
    assert notes() == sorted(begun)

    with ServerProcess.start(tmp_path / "data") as server, ExitStack() as stack:
        monkeypatch.setenv("SHOP_URL", server.url)
        shop = runpy.run_path(str(HERE / "shop.py"), run_name="shop")
        stack.callback(shop["app"].close)

        def job(name: str):
            return shop[name].get_result(ids[name])

        # Before a worker runs: by now the waits' timeouts may have passed.
        approval = shop["approval"].get_result((tmp_path / "approval").read_text())
        approval.signal("who", "ann")
        if "order" in ids:
            assert shop["order_once"](2).id == ids["order"]
            assert shop["order_once"](1).state() == "succeeded"
            assert shop["order"].find("order-1").return_value == 1
            assert len(succeeded_orders(server.url)) == 1
        if "limited" in ids and job("limited").state() == "suspended":  # For a year.
            run = Calls(server.url)("jobs", "run", "default", ids["limited"], "--yes")
            assert run.returncode == 0, run.stderr
        if ids:
            redrive = Calls(server.url)("dead", "redrive", "default", "--all", "--yes")
            assert "--include-orphans" in redrive.stdout + redrive.stderr
            for name in ids.keys() & SUSPENDED:
                job(name).signal("go", True)
        with (
            running(tmp_path, "felixresp", "worker", "shop:app"),
            running(tmp_path, "celery", "-Acelery_shop", "worker", "-Psolo", *ALONE),
        ):
            if "hook" in ids:
                check_that_the_pause_holds_until_the_resume(shop, tmp_path / "notes")
            until(lambda: set(finished) <= set(notes()))
            if "advised" in ids:  # Its result from before the redrive is finished too.
                until(lambda: job("advised").status.name != "FAILED")
            until(lambda: all(job(name).is_finished for name in ids))
        for name in ids:
            assert job(name).status.name == STATUSES[name], name

    assert notes() == sorted(begun + finished)
