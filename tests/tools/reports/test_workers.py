"""The list of workers, and cancelling a job that one of them is running."""

import json

import pytest

from felixresp.job_format import result_key
from felixresp.tasks import App
from felixresp.tools.web.pages import workers
from tests.tools.jobs.joins import JOB_ID, suspended_parent

pytestmark = pytest.mark.slow(everywhere=True)


def test_workers_come_longest_first_in_pages(reader, call, redis, mail, monkeypatch):
    monkeypatch.setattr(workers, "ROWS", 1)
    redis.execute_command("XGROUP CREATE", "none", "workers", 0, "MKSTREAM")
    for name in ("w1", "<a>idle"):
        redis.execute_command("XPOLL", "none", "workers", name)
    page = reader.get("/workers")
    second = reader.get(page.links["Next 1"])

    assert page.heading == "1 job running on 1 of 2 workers"
    assert "w1 mail, none" in page.text
    assert 'send "<b>running" mail' in page.text
    assert mail["running"] in reader.get(page.links["send"]).text
    assert "Polls mail, none." in reader.get(page.links["w1"]).text
    assert "<a>idle none Idle" in second.text
    assert "w1" not in second.text + reader.get("/workers?q=idle").text
    rows = [json.loads(line) for line in call("workers --json").splitlines()]
    assert [(row["name"], row["running"]) for row in rows] == [
        ("w1", 1),
        ("<a>idle", 0),
    ]
    assert 'send("<b>running")' in call("workers --count 1")


def test_cancelling_has_the_effects_of_the_task_api(reader, call, redis, server):
    @App(server.url).task(queue="albums")
    def album() -> None: ...

    def on_the_page():
        question = reader.get(reader.get("/workers").links["Cancel…"])
        assert "Its code is not killed" in question.text
        done = reader.send(question.forms["job"])
        assert done.path.startswith("/workers")
        assert "The job was cancelled." in done.text

    def effects(cancel):
        redis.flushall()
        id_, _ = suspended_parent(redis, 3)
        redis.execute_command("XJOB", "RUN", "albums", "workers", id_)
        redis.execute_command("XPOLL", "albums", "workers", "w1")
        redis.set(
            result_key("albums", JOB_ID), '{"status":"FAILED","error":"redriven"}'
        )
        cancel()
        read = {
            "string": lambda key: redis.get(key).replace(id_, "ID"),
            "stream": redis.xlen,
            "hash": redis.hlen,
        }
        return {key: read[redis.type(key)](key) for key in redis.scan_iter()}

    wanted = effects(lambda: album.get_result(JOB_ID).cancel(any_state=True))

    assert "CANCELLED" in wanted[result_key("albums", JOB_ID)]
    assert (wanted["albums"], wanted["photos"]) == (0, 0)
    assert effects(on_the_page) == wanted
    assert effects(lambda: call(f"jobs cancel albums {JOB_ID} --yes")) == wanted


@pytest.mark.usefixtures("mail")
def test_a_reader_cannot_cancel(reader, redis):
    form = reader.get(reader.get("/workers").links["Cancel…"]).forms["job"]
    redis.execute_command("ACL SETUSER look reset on >pw ~* +@read")
    page = reader.sign_in("look", "pw")
    token = dict(page.forms["sign-out"].fields)["token"]

    assert "Cancel…" not in reader.get("/workers").links
    assert "lacks the permission" in reader.send(form, ("token", token)).text
    assert "1 job running" in reader.get("/workers").heading


@pytest.mark.parametrize("can_kill", [True, False])
def test_the_second_button_kills_or_says_why_not(reader, call, redis, can_kill):
    id_ = redis.xadd("exports", {"task": "export", "id": "own"})
    option = ["CANCELLABLE"] if can_kill else []
    redis.execute_command("XPOLL", "exports", "workers", "w1", *option)
    question = reader.get(reader.get("/workers").links["Cancel…"])

    done = reader.send(reader.get(question.links["Cancel and kill…"]).forms["job"])

    heartbeat = f"XEXTEND exports workers 30000 IDS 1 {id_} CONSUMER w1 HEARTBEAT"
    assert redis.execute_command(heartbeat) == [-2 if can_kill else 0]
    assert ("was not killed" in done.text) != can_kill
    assert ("Kill…" in done.links) == ("cancelling" in call("workers")) == can_kill
    if can_kill:
        assert id_ in call("jobs cancel exports own --kill --dry-run")
