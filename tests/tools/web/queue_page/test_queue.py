"""A queue tells what holds it up, and who; an entry what happened to it."""

from __future__ import annotations

import re

import pytest
from redis import Redis

from felixresp.job_format import CELERY_FOLLOW_MAX_MS
from felixresp.tools.web import responses
from tests.tools.web.job_page import state_on
from tests.tools.web.jobs import bury
from tests.tools.web.reader import Reader

PAGE = "/queue?key=resize"


@pytest.fixture
def ids(redis: Redis) -> list[str]:
    """One is held and its second attempt, one is finished, one is new."""
    ask = redis.execute_command
    ask("XGROUP", "CREATE", "resize", "thumbs", "0", "MKSTREAM")
    ask("XGROUP", "CREATE", "resize", "archive", "0")
    ids = [redis.xadd("resize", {"job": str(number)}) for number in range(3)]
    ask("XPOLL", "resize", "thumbs", "thumbs-1", "COUNT", 2)
    ask("XACK", "resize", "thumbs", ids[1])
    ask("XNACK", "resize", "thumbs", "FAIL", "IDS", 1, ids[0], "REASON", "no disk")
    ask("XPOLL", "resize", "thumbs", "thumbs-7", "COUNT", 1)
    return [id_.decode() for id_ in ids]


def test_a_queue_tells_what_its_position_waits_for(
    reader: Reader, ids: list[str]
) -> None:
    found = reader.get(f"{PAGE}&group=thumbs")

    assert f"Oldest unfinished job: {ids[0]} ." in found.text
    assert "thumbs-7 has been running the job for 0 s: attempt 2 of 5." in found.text
    assert "Waiting 1 Running 1 " in found.text
    assert re.search(rf"2 workers .* thumbs-7 {ids[0]} job=0 .* thumbs-1 ", found.text)
    held = reader.get(found.links["1 job of thumbs-7"].partition("#")[0])
    assert "Jobs running on thumbs-7" in held.text


def test_a_worker_that_is_gone_is_told(reader: Reader, redis: Redis) -> None:
    redis.execute_command("XGROUP", "CREATE", "resize", "thumbs", "0", "MKSTREAM")
    redis.execute_command("XGROUP", "CREATECONSUMER", "resize", "thumbs", "lost")
    redis.execute_command("XPOLL", "resize", "thumbs", "here")

    found = reader.get(PAGE).text

    assert "lost not connected" in found
    assert "here not connected" not in found


def test_another_group_can_be_looked_at(reader: Reader, ids: list[str]) -> None:  # noqa: ARG001
    found = reader.get(f"{PAGE}&group=thumbs")

    other = reader.get(found.links["archive"])

    assert "No worker has polled yet." in other.text
    assert "3 waiting jobs" in other.text


def test_a_group_is_paused_and_resumed(reader: Reader, ids: list[str]) -> None:  # noqa: ARG001
    for button, words in (
        ("Pause thumbs…", "Group paused."),
        ("Resume thumbs…", "Group resumed."),
    ):
        page = reader.get(f"{PAGE}&group=thumbs")
        question = reader.get(page.links[button])
        assert "thumbs on resize?" in question.text
        assert words in reader.send(question.forms["do"]).text


def test_a_queue_says_first_that_it_is_paused(reader: Reader, redis: Redis) -> None:
    bury(redis, "invoice", "pdf", ["410 Gone"])
    redis.execute_command("XGROUP", "PAUSE", "invoice", "pdf")
    redis.xadd("invoice", {"job": "x"})

    assert "invoice Paused since " in reader.get("/queue?key=invoice").text
    redis.copy("invoice", "bill")  # Since when is not known there.
    text = reader.get("/queue?key=bill").text
    assert re.search(r"bill Paused \d+ workers? .* 1 job is waiting", text)


def test_an_entry_has_its_history(reader: Reader, ids: list[str]) -> None:
    found = reader.get(f"/entry?key=resize&group=thumbs&id={ids[0]}")

    assert "Running" in found.text
    assert "Failed: “no disk”" in found.text
    question = reader.get(found.links["Dead-letter…"])
    done = reader.send(question.forms["do"])
    assert "Dead" in done.text
    assert "given up by default" in done.text
    question = reader.get(done.links["Retry this job…"])
    assert "1 queued for retry." in reader.send(question.forms["do"]).text


@pytest.mark.parametrize(
    ("number", "word"), [(0, "Running"), (1, "Finished"), (2, "Waiting")]
)
def test_an_entry_tells_its_state(
    reader: Reader, ids: list[str], number: int, word: str
) -> None:
    found = reader.get(f"/entry?key=resize&group=thumbs&id={ids[number]}")

    assert state_on(found) == word


def test_an_entry_that_is_gone_can_only_be_discarded(
    reader: Reader, redis: Redis
) -> None:
    [id_] = bury(redis, "invoice", "pdf", ["410 Gone"])
    redis.xdel("invoice", id_)

    found = reader.get(f"/entry?key=invoice&group=pdf&id={id_.decode()}")

    assert "The entry is no longer in the stream" in found.text
    assert "Discard…" in found.links
    assert "Retry this job" not in found.text


@pytest.mark.parametrize(
    ("path", "words"),
    [
        ("/queue?key=nothing", "No queue nothing"),
        ("/queue?key=resize&group=pdf", "pdf on resize no longer exists"),
        ("/dead?key=resize&group=pdf", "pdf on resize no longer exists"),
        ("/entry?key=gone&group=pdf&id=1-0", "pdf on gone no longer exists"),
    ],
)
def test_an_old_link_says_what_is_gone(
    reader: Reader,
    ids: list[str],  # noqa: ARG001
    path: str,
    words: str,
) -> None:
    found = reader.get(path)

    assert found.status == 404
    assert words in found.text


def test_what_was_done_is_told_for_a_while(
    reader: Reader,
    ids: list[str],  # noqa: ARG001
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """An open page takes fresh figures, and would lose it at once."""
    ask = reader.get("/ask?do=pause&key=resize&group=thumbs")
    done = reader.send(ask.forms["do"])

    assert "Group paused." in reader.get(done.path).text
    monkeypatch.setattr(responses, "_NOTE_S", -1)
    assert "Group paused." not in reader.send(ask.forms["do"]).text


def test_a_group_in_mode_redis_has_its_advice(reader: Reader, redis: Redis) -> None:
    redis.xgroup_create("resize", "<b>", "0", mkstream=True)
    redis.execute_command("XGROUP", "CONFIG", "SET", "resize", "<b>", "mode", "redis")
    id_ = redis.xadd("resize", {"job": "1"})
    redis.xreadgroup("<b>", "a", {"resize": ">"})
    assert "Stay in mode redis: nothing was acknowledged" in reader.get(PAGE).text

    redis.xack("resize", "<b>", id_)

    found = reader.get(PAGE).text
    assert "Jobs acknowledged 1" in found
    assert "under a day" in found
    assert "XGROUP CONFIG SET resize '<b>' mode lease durable-claims yes" in found
    assert re.search("resize (Active|Idle)", found)


@pytest.mark.usefixtures("ids")
@pytest.mark.parametrize("page", ["/", f"{PAGE}&group=thumbs"])
def test_jobs_that_die_in_a_recovery_loop_name_mode_redis(reader, redis, page) -> None:
    for _ in range(5):
        redis.xautoclaim("resize", "thumbs", "a", 0)

    assert "XGROUP CONFIG SET resize thumbs mode redis" in reader.get(page).text


@pytest.mark.parametrize(
    "mark",
    [
        f"follow-max-ms {CELERY_FOLLOW_MAX_MS}",
        "claims-follow connection priority-field priority max-in-flight 2147483647",
    ],
)
def test_a_celery_queue_takes_no_job_from_the_form(reader, redis, mark):
    redis.xgroup_create("celery", "workers", "0", mkstream=True)
    form = reader.get(reader.get("/queue?key=celery").links["Enqueue…"]).forms[
        "enqueue"
    ]
    confirmation = reader.send(form, ("task", "shop.send")).forms["enqueue"]
    redis.execute_command(f"XGROUP CONFIG SET celery workers {mark}")

    assert "Enqueue…" not in reader.get("/queue?key=celery").links
    for page in reader.get("/enqueue?key=celery"), reader.send(confirmation):
        assert (page.status, page.heading) == (409, "This is a Celery queue")
    assert redis.xlen("celery") == 0
