"""A change returns to its list with the filter, so the next one takes no more."""

from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest

from tests.tools.web.jobs import bury

pytestmark = pytest.mark.slow(everywhere=True)

DEAD = "/dead?key=mail&group=workers"


@pytest.fixture
def newest(redis):
    bury(redis, "mail", "workers", ["unsubscribed"] * 2, {"task": "other"})
    return bury(redis, "mail", "workers", ["a&b=~ é"] * 13)[-1].decode()


def submit(reader, form, **pressed):
    return reader.get(f"{form.action}?{urlencode(dict(form.fields) | pressed)}")


def assert_returns_to(listed, *paths):
    def parts(path):
        url = urlsplit(path)
        return {url.path, *parse_qsl(url.query, keep_blank_values=True)}

    for path in paths:
        assert parts(listed.path) <= parts(path)


@pytest.mark.usefixtures("newest")
@pytest.mark.parametrize(
    "query", ["reason=a%26b%3D~+%C3%A9&age=1h", "task=", "text=resize&since=5"]
)
def test_a_trial_and_back_keep_the_filter(reader, query):
    listed = reader.get(f"{DEAD}&{query}")
    nothing = submit(reader, listed.forms["ask"], do="redrive")
    question = submit(reader, listed.forms["ask"], do="redrive", which="match")

    after = reader.send(question.forms["do"], ("limit", "10"))

    assert_returns_to(listed, nothing.path, question.links["Back"], after.path)
    assert "All 3 that match" in after.text


@pytest.mark.usefixtures("newest")
def test_a_repeated_question_keeps_the_filter(reader):
    listed = reader.get(f"{DEAD}&reason=a&age=1h")
    question = submit(reader, listed.forms["ask"], do="discard", which="match")

    again = reader.send(question.forms["do"], ("count", "1"))  # More match by now.

    assert_returns_to(listed, again.links["Back"])


def test_a_retry_from_a_jobs_page_keeps_the_filter(reader, newest):
    listed = reader.get(f"{DEAD}&reason=a&age=1h")
    entry = reader.get(listed.links[newest])
    question = reader.get(entry.links["Retry this job…"])

    after = reader.send(question.forms["do"])

    assert_returns_to(listed, entry.links["Dead letters"], after.path)


@pytest.mark.usefixtures("newest")
def test_the_filter_form_keeps_what_it_has_no_field_for(reader):
    listed = reader.get(f"{DEAD}&exactly=&since=5")

    assert_returns_to(listed, submit(reader, listed.forms["dead"]).path)


def test_a_change_of_one_job_keeps_the_filter_and_the_partition(reader, redis):
    for key in ("mail:{0}", "mail:{1}"):
        redis.xadd(key, {"task": "send"})
    listed = reader.get("/jobs?key=mail:~7B0~7D&state=waiting&task=send&q=se")
    question = reader.get(listed.links["Cancel…"])

    done, too_late = (reader.send(question.forms["job"]) for _ in range(2))

    assert_returns_to(listed, question.links["Back"], done.path, too_late.path)


def test_the_way_back_is_always_a_list(reader, newest):
    path = f"/ask?do=discard&key=mail&group=workers&id={newest}&back="

    assert reader.get(f"{path}/elsewhere").links["Back"] == DEAD
    assert reader.get(f"{path}dead%3Froute%3Dx").links["Back"] == "/dead?route=x"
