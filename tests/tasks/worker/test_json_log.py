"""``--log-format json``: each line of the worker has the keys of the server's log."""

from __future__ import annotations

import json
import re

import pytest

from tests.support.waiting import WAIT_S
from tests.tasks.worker import sample
from tests.tasks.worker.conftest import also_preloaded, dead_letters

pytestmark = pytest.mark.slow
SHOP = """
import logging
from tests.tasks.worker.sample import app
app.on_start(lambda: logging.getLogger("shop").warning("open \\udc80"))
"""
HANDLERS = """
logging.basicConfig(filename="shop.log")
logging.getLogger("felixresp.tasks").addHandler(logging.StreamHandler())
logging.getLogger("felixresp.tasks").propagate = False
"""


def lines(worker):
    """Return the level and the message of each."""
    records = [json.loads(line) for line in worker.log.splitlines()]
    for record in records:
        assert list(record) == ["time", "level", "message"]
        assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z", record["time"])
    return [(record["level"], record["message"]) for record in records]


@pytest.mark.parametrize("has_handlers", [False, True])
def test_the_workers_lines_are_json(start, client, tmp_path, has_handlers):
    handlers = HANDLERS * has_handlers
    (tmp_path / "shop.py").write_text(SHOP + handlers)
    worker = start("--log-format=json", "--queues=default", app="shop")
    job = sample.fail.enqueue()
    dead_letters(client, 1)
    assert worker.stop() == 0

    found = lines(worker)

    (failure,) = [text for level, text in found if level == "error"]
    assert failure.startswith(f"{sample.fail.name} {job.id} attempt 2 failed")
    assert "\nTraceback" in failure
    assert found[-1][1].endswith("has stopped")
    assert (("warning", "open \\udc80") in found) is not has_handlers


@also_preloaded
@pytest.mark.parametrize(
    ("code", "text"),
    [
        ("1 / 0", "ZeroDivisionError"),
        ("app = 1", "shop has no App named app"),
        ("app.on_start(lambda: [][0])", "IndexError"),
    ],
)
def test_why_the_app_cannot_be_loaded_is_json_too(start, tmp_path, code, text):
    (tmp_path / "shop.py").write_text(SHOP + code)
    worker = start("--log-format=json", app="shop")

    assert worker.process.wait(WAIT_S) == 1
    assert any(level == "error" and text in line for level, line in lines(worker))
