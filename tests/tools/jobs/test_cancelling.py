"""Every tool shows a job that is cancelled while its code still runs."""

import json

import pytest

from felixresp.cli.jobs import killing
from tests.tools.web.job_page import state_on

pytestmark = pytest.mark.slow(everywhere=True)


@pytest.fixture(params=["exports", "exports:{1}"])
def entry_id(request, redis, call):
    for key in ("exports", "exports:{0}", "exports:{1}"):
        redis.xgroup_create(key, "workers", 0, mkstream=True)
    id_ = redis.xadd(request.param, {"task": "export", "id": "17", "args": "[2030]"})
    redis.execute_command("XPOLL", request.param, "workers", "w1", "CANCELLABLE")
    call("jobs cancel exports 17 --yes")
    redis.delete(*redis.keys("*:result:*"))  # The code may outlast the result.
    return id_


def test_the_commands_name_the_state(call, entry_id):
    lines = ["jobs list exports", "jobs list exports --state cancelling"]
    for command in ("find", "explain exports", "jobs show exports"):
        lines += f"{command} 17", f"{command} {entry_id}"
    for line in lines:
        printed = call(line)
        assert "cancelling" in printed.lower(), line
        assert "export(2030)" in printed, line
    assert json.loads(call("explain exports 17 --json"))["cancelling"] is True
    assert f"{entry_id} --kill --url" in call("jobs cancel exports 17", status=1)


@pytest.mark.usefixtures("entry_id")
def test_the_pages_name_the_state_and_offer_a_kill(reader):
    assert "Kill…" in reader.get("/jobs?key=exports&q=2030").links
    link = reader.get("/jobs?key=exports&state=running").links["export"]
    page = reader.get(link)
    assert state_on(page) == "Cancelling"
    assert (page.heading, "2030" in page.text) == ("export", True)
    assert [text for text in page.links if text.endswith("…")] == ["Kill…"]

    reader.send(reader.get(page.links["Kill…"]).forms["job"])

    assert "a kill was requested" in reader.get(link).text


@pytest.mark.usefixtures("entry_id")
def test_a_kill_names_a_worker_that_does_not_react(call, monkeypatch):
    monkeypatch.setattr(killing, "WAIT_MS", 0)
    printed = call("jobs cancel exports 17 --kill --yes", status=1)
    assert "w1 runs no other job, so it may be stuck" in printed
