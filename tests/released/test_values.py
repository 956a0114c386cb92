"""The last release and the code of today agree on what a value stands for."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.released.test_upgrade import LAST_RELEASE, NEW, wrapper_for
from tests.support.server_process import ServerProcess

TEXTS = """
import datetime, decimal, enum, pathlib, uuid

from felixresp.tasks import App

app = App()
task = app.task(name="t", priority=5)(lambda: None)
values = [
    "a", 0, 1.5, decimal.Decimal("1.50"), uuid.UUID(int=1), datetime.date.min,
    datetime.datetime.min, enum.Enum("Color", "RED").RED, pathlib.Path("a/b"),
]
for value in *values, (*values, None, (1,)):
    print(app.key("default", value).name, task.using(once=value).prepare().message.once)
    for options in {}, {"priority": 5}, {"priority": 50, "unique_per": "queue"}:
        job = task.using(key=value, unique=value, **options).prepare().message
        print(job.key, job.unique)
    for per in None, "task", "queue":
        urgent = task.using(priority=50, unique_per=per)
        app.cron("@daily", key=value, unique=value)(urgent)
for cron in task.queue.crons:
    print(cron.command("default"))
"""
SIGNALS = """
import datetime, sys

from pydantic import BaseModel, Field

from felixresp.tasks import App, current_job
from felixresp.tasks.testing import InlineWorker

app = App(sys.argv[1])


class Answer(BaseModel):
    approved: bool = Field(default=False, serialization_alias="isApproved")
    data: bytes = b""


class Note(BaseModel):
    by: str = Field(alias="author")
    text: str | None = None


signals = {
    "plain": (tuple[datetime.date, bytes], (datetime.date.min, b"\\xff")),
    "model": (list[Note], [Note(author="ann")]),
    "aliased": (list[Answer], [Answer(approved=True, data=b"\\xff")]),
}


@app.task(name="flow")
def flow(name: str) -> None:
    hint, value = signals[name]
    print(name, current_job().wait_for(name, hint, timeout=60) == value)


for name in sys.argv[2:]:
    flow.enqueue(name).signal(name, signals[name][1])
if not sys.argv[2:]:
    InlineWorker(app).run_until_empty()
"""


@pytest.fixture(scope="module")
def last(tmp_path_factory):
    return wrapper_for(LAST_RELEASE, tmp_path_factory.mktemp("release"))


def printed(release, program, *arguments):
    words = *release, sys.executable, "-c", program, *arguments
    return subprocess.check_output(words, text=True).splitlines()


@pytest.mark.slow
def test_keys_names_and_schedules_keep_their_texts(last):
    assert printed(NEW, TEXTS) == printed(last, TEXTS)


@pytest.mark.slow
def test_each_reads_the_signals_of_the_other(last, tmp_path):
    with ServerProcess.start(tmp_path / "data") as server:
        printed(last, SIGNALS, server.url, "plain", "model")
        read_by_new = printed(NEW, SIGNALS, server.url)
        printed(NEW, SIGNALS, server.url, "plain", "model", "aliased")
        read_by_last = printed(last, SIGNALS, server.url)

    assert read_by_new == ["plain True", "model True"]
    assert read_by_last == ["plain True", "model True", "aliased True"]
