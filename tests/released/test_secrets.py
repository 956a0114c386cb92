"""A workflow to which 0.10.0 has given a secret finishes under the code of today."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.released.test_upgrade import RELEASE_0_10, wrapper_for
from tests.support.server_process import ServerProcess

PROGRAM = """
import sys
from threading import Event

from pydantic import BaseModel, SecretStr

from felixresp.tasks import App, current_job
from felixresp.tasks.execution import Delivery, Run
from felixresp.tasks.testing import InlineWorker

app = App(sys.argv[1])


class Login(BaseModel):
    password: SecretStr


@app.task(name="child")
def child(password: SecretStr) -> str:
    return password.get_secret_value()


@app.task(name="flow")
def flow(login: Login) -> None:
    job = current_job()
    replayed = job.gather("replayed", [child.prepare(login.password)] * 2)
    print(*replayed, job.call("new", child.prepare(login.password)))


if sys.argv[2] == "begin":
    app.set_up("default")
    flow.enqueue(Login(password=SecretStr("hunter2")))
    (entry,) = app.server.call("XPOLL", "default", "workers", "w")
    delivery = Delivery.read("default", "default", entry)
    app.server.send(Run(app, delivery, Event()).call().settlement.commands(delivery))
    print(app.server.call("XLEN", "default"))
else:
    InlineWorker(app).run_until_empty()
"""


@pytest.mark.slow
def test_a_stored_workflow_passes_its_secret_to_its_children(tmp_path):
    release = wrapper_for(RELEASE_0_10, tmp_path)

    with ServerProcess.start(tmp_path / "data") as server:
        program = sys.executable, "-c", PROGRAM, server.url
        jobs = subprocess.check_output([*release, *program, "begin"], text=True)
        printed = subprocess.check_output([*program, "finish"], text=True)

    assert int(jobs) == 3
    assert printed == "hunter2 hunter2 hunter2\n"
