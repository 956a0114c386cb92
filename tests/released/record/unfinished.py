"""Leaves the jobs of `shop.py` unfinished, for `test_unfinished.py`."""

from __future__ import annotations

import json
import os
import runpy
import shutil
import sqlite3
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import datetime
from pathlib import Path
from typing import Any
from unittest.mock import patch
from zoneinfo import ZoneInfo

from felixresp import __version__
from felixresp.tasks import KeyStatus, outbox_sql
from tests.cli.calls import Calls
from tests.released.record.directories import SMALL_JOURNAL, new_directory, pack
from tests.released.test_unfinished import (
    BEGUN,
    HERE,
    SUSPENDED,
    succeeded_orders,
    up_to,
)
from tests.support.children import kill_with_descendants
from tests.support.fork_server import FELIXRESP
from tests.support.server_process import ServerProcess
from tests.support.waiting import until
from tests.support.wire import Wire


def write_unfinished(archive: Path) -> None:
    directory = new_directory()
    shutil.copy(HERE / "shop.py", directory)
    (directory / "notes").touch()
    with (
        ServerProcess.start(directory / "data", *SMALL_JOURNAL) as server,
        Wire(server.port) as wire,
        closing(sqlite3.connect(directory / "shop.db")) as database,
        patch.dict(os.environ, SHOP_URL=server.url, SHOP_RECORDING="1"),
    ):
        database.execute(outbox_sql("sqlite"))
        shop = runpy.run_path(str(HERE / "shop.py"), run_name="shop")
        jobs = _enqueue(shop, directory)
        with _worker(directory):
            _wait_until_suspended(jobs, wire, server.url)
            until(lambda: shop["advised"].get_result(jobs["advised"].id).is_finished)
            until(lambda: succeeded_orders(server.url))
            until(lambda: shop["app"].key("hooks", "bob").status() == KeyStatus())
            begun = sorted(up_to(__version__, BEGUN))
            until(
                lambda: sorted((directory / "notes").read_text().splitlines()) == begun
            )
            for name in "refunded", "undone":
                assert wire.call("HEXISTS", _steps_key(jobs[name]), "undo:refund")
            assert jobs["hang"].cancel(any_state=True)
        with database:  # No worker is left to relay these rows.
            shop["mail"].using(connection=database).enqueue("bob")
            jobs["code"] = shop["code"].using(connection=database).enqueue()
        for key in wire.call("KEYS", "*:result:*") + wire.call("KEYS", "*:once:*"):
            wire.call("PERSIST", key)  # It would expire in the archive.
        shop["app"].close()
        assert server.terminate() == 0, server.lines
    ids = {name: job.id for name, job in jobs.items()}
    (directory / "ids").write_text(json.dumps(ids))
    pack(directory, archive)
    time.sleep(
        shop["CODE_AGE_MAX_S"]
    )  # The row must be too old for the first test too.


def _enqueue(shop: dict[str, Any], directory: Path) -> dict[str, Any]:
    """Returns the jobs for the file `ids`, by task."""
    runpy.run_path(str(HERE / "celery_shop.py"))["legacy"].delay("waited")
    shop["total"].enqueue()
    (directory / "approval").write_text(shop["approval"].enqueue().id)
    names = *SUSPENDED, "advised", "limited"
    unnamed = [name for name in names if name != "order"]
    jobs = {name: shop[name].enqueue() for name in unnamed}
    shop["order_once"](1)
    jobs["order"] = shop["order_once"](2)
    jobs["hang"] = shop["hang"].using(key="k").enqueue(1)
    shop["hang"].using(key="k").enqueue(2)
    shop["app"].key("hooks", "ann").pause()
    shop["send_hook"]("ann", 1)
    jobs["hook"] = shop["send_hook"]("ann", 2)
    shop["send_hook"]("bob", 1)
    at = datetime(2027, 7, 1, 9, tzinfo=ZoneInfo("Europe/Berlin"))
    jobs["zoned"] = shop["zoned"].using(unique="product-42").enqueue(at)
    return jobs


def _steps_key(job: Any) -> str:
    return f"{{default}}:result:{job.id}:steps"


def _wait_until_suspended(jobs: dict[str, Any], wire: Wire, url: str) -> None:
    """Waits until the workflows are suspended in their last waits."""
    steps = [_steps_key(jobs[name]) for name in SUSPENDED]
    waits = "began:go", "awaited:go"
    until(lambda: all(any(wire.call("HMGET", key, *waits)) for key in steps))
    listing = "jobs", "list", "default", "--state", "suspended", "--json"
    suspended = *SUSPENDED, "total", "approval", "limited"
    until(lambda: len(Calls(url).lines(*listing)) == len(suspended))


@contextmanager
def _worker(directory: Path) -> Iterator[None]:
    """Runs a worker, and kills it. Its log shows only on an error."""
    command = *FELIXRESP, "worker", "shop:app", "--queues", "default,hooks"
    log = new_directory() / "log"
    with (
        log.open("w") as file,
        subprocess.Popen(command, cwd=directory, stdout=file, stderr=file) as worker,
    ):
        try:
            yield
        except Exception as error:
            error.add_note(f"The worker's log:\n{log.read_text()}")
            raise
        finally:
            kill_with_descendants(worker.pid)
