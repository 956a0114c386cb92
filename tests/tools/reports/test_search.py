"""The search for a job's ID, on the page and on the command line."""

import json
from uuid import uuid4

import pytest

from felixresp.job_format import job_id_at, result_key
from felixresp.tools.web.pages import search

pytestmark = pytest.mark.slow(everywhere=True)


def test_a_job_leads_to_its_page(reader, call, mail):
    for state, id_ in mail.items():
        page = reader.get(f"/search?q=+own-{state}+")
        assert page.heading == "Found 1 job"
        assert "<b>" + state not in page.html
        assert "Search on" not in page.links
        assert id_ in reader.get(page.links["send"]).text
        found = json.loads(call(f"find {id_} --json"))
        assert [one["job"]["state"] for one in found["jobs"]] == [state]
        assert found["complete"]


@pytest.mark.parametrize(
    ("status", "text", "shown"),
    [
        ("SUCCESSFUL", r'"<i>\u00e9\ud800"', "<i>é"),
        ("SUCCESSFUL", json.dumps("x" * 70_000), "70,041 bytes in {mail}:result:"),
        ("SUCCESSFUL", "[" * 9000, "Succeeded in mail"),
        ("FAILED", r'"KeyError: <i>\u001b\n  File"', r"KeyError: <i>\x1b"),
        ("CANCELLED", "null", "Cancelled in mail"),
    ],
    ids=range(5),
)
@pytest.mark.usefixtures("mail")
def test_a_finished_job_has_its_result(reader, call, redis, status, text, shown):
    id_ = job_id_at(1_798_000_000_000)
    member = "return_value" if status == "SUCCESSFUL" else "error"
    redis.set(result_key("mail", id_), f'{{"status":"{status}","{member}":{text}}}')
    page = reader.get(f"/search?q={id_}")

    assert shown in page.text
    assert "<i>" not in page.html
    assert shown in call(f"find {id_}")
    assert json.loads(call(f"find {id_} --json"))["results"][0]["status"] == status


def test_celerys_result_is_found_in_its_backend(call, redis):
    id_, record = uuid4(), {"status": "SUCCESS", "result": 42, "traceback": None}
    redis.set(f"celery-task-meta-{id_}", json.dumps(record))

    assert call(f"find {id_}").endswith("Succeeded in Celery\n42\n")


def test_a_failure_does_not_end_the_search_for_its_dead_letter(call, redis):
    id_ = job_id_at(1_000_000_000_000)  # Long before its entry.
    redis.xadd("mail", {"task": "send", "id": id_})
    redis.set(result_key("mail", id_), '{"status":"FAILED","error":"boom"}')

    assert "Found 1 job and 1 result" in call(f"find {id_}")


@pytest.mark.usefixtures("mail")
def test_a_search_that_is_out_of_time_says_so_and_goes_on(reader, call, monkeypatch):
    monkeypatch.setattr(search, "SEARCH_S", 0)
    page = reader.get("/search?q=own-waiting")

    assert page.heading == "Not found so far"
    assert "Not all jobs were searched" in page.text
    assert reader.get(page.links["Search on"]).heading == "Found 1 job"
    assert "result may have expired" in call("find nobody", status=1)
    assert reader.get("/search?q=" + "x" * 1001).status == 400
