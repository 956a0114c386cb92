"""A form of an ended session changes nothing, and the sign-in returns to its page."""

import pytest

from felixresp.tools.web.access.public_url import PublicURL
from felixresp.tools.web.backend import SignedOut
from felixresp.tools.web.pages import pausing
from tests.tools.web.reader import Reader
from tests.tools.web.test_outcomes import MAIL, confirmations, create

pytestmark = pytest.mark.slow(everywhere=True)

TOLD = "Nothing was changed. Your session had ended when you sent the form."
PAUSE = f"/ask?{MAIL}&do=pause"


@pytest.fixture(autouse=True)
def _password(redis):
    create(redis)
    redis.execute_command("ACL SETUSER default resetpass >pw")


def sign_in_again(reader, door, password="pw"):
    return reader.send(door.forms["sign-in"], ("password", password))


@pytest.mark.parametrize(
    ("route", "heading", "path"),
    [
        ("enqueue", "Enqueue a job in mail", f"/enqueue?{MAIL}"),
        ("cron-run", "Run this schedule now?", "/cron-run?key=mail&name=night"),
        ("key", "Pause", f"/key?{MAIL}&do=pause&job_key=a"),
        ("job", "Cancel", f"/job?{MAIL}&do=cancel&id="),
        ("do", "Retry", f"/ask?{MAIL}&do=redrive&id="),
        ("bulk", "mail", f"/jobs?{MAIL}&state=waiting"),
    ],
)
def test_each_confirmation_returns_to_its_page(reader, redis, route, heading, path):
    reader.sign_in("default", "pw")
    form = confirmations(reader, redis)[route]
    reader.post("/sign-out", [])
    before = redis.dump("mail")

    door = reader.send(form)
    page = sign_in_again(reader, door)

    assert TOLD in door.text
    assert TOLD in page.text
    assert page.path.startswith(path)
    assert page.heading.startswith(heading)
    assert redis.dump("mail") == before


@pytest.mark.parametrize("requires_sign_in", [True, False])
def test_a_new_password_ends_the_session_too(server, redis, requires_sign_in):
    address = PublicURL(root="/queues")
    listing = f"/queues/jobs?{MAIL}&state=waiting&task=send"
    redis.xadd("mail", {"task": "send"})
    with Reader(server.url, address, requires_sign_in=requires_sign_in) as reader:
        form = sign_in_again(reader, reader.get(listing)).forms["select"]
        redis.execute_command("ACL SETUSER default resetpass >new")

        door = reader.send(form, ("do", "cancel"))
        page = sign_in_again(reader, sign_in_again(reader, door, "wrong"), "new")

    assert page.path.startswith(f"{listing}&told=")
    assert TOLD in page.text


def test_a_change_that_had_begun_is_not_called_unchanged(reader, monkeypatch):
    async def rejected(_):
        raise SignedOut

    monkeypatch.setattr(pausing, "change", rejected)
    reader.sign_in("default", "pw")

    door = reader.send(reader.get(PAUSE).forms["do"])

    for page in door, sign_in_again(reader, door):
        assert "The outcome is unknown" in page.text
        assert "Nothing was changed" not in page.text


@pytest.mark.parametrize(
    "wanted",
    [
        "///other.invalid/",
        "https://other.invalid/",
        "/static/../jobs",
        "/metrics",
        "/select",
        f"/jobs?{MAIL}\r\nX: y",
        pytest.param(f"/jobs?{MAIL}&q=" + "&" * 5000, id="too long"),
    ],
)
def test_only_a_page_of_the_dashboard_is_returned_to(reader, wanted):
    door = reader.post("/do", [("token", "old"), ("return_to", wanted)])
    fields = [*door.forms["sign-in"].fields, ("password", "pw")]

    answer = reader.post("/sign-in", fields, follow=False)

    assert answer.headers["Location"].startswith("/?told=")
