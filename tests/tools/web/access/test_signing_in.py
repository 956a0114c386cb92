"""Who may see and do what is what the server's ACL says."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from redis import Redis

from felixresp.clock import SystemClock
from felixresp.tools.web.access.public_url import PublicURL
from felixresp.tools.web.access.rate_limit import TRIES
from tests.docs.support.rules import printed
from tests.support.server_process import ServerProcess
from tests.tools.web.jobs import bury, is_connected
from tests.tools.web.reader import Reader

pytestmark = pytest.mark.slow(everywhere=True)

LETTERS = "/dead?key=mail&group=senders"


@pytest.fixture
def closed(redis: Redis) -> Redis:
    """A server that wants to know who asks, with the users of the manual."""
    bury(redis, "mail", "senders", ["no such address"])
    ask = redis.execute_command
    for user, password in (
        ("viewer", "LOOK"),
        ("ops", "SECRET"),
        ("prometheus", "SCRAPE"),
    ):
        ask("ACL", "SETUSER", user, f">{password}", *printed(user).words)
    ask("ACL", "SETUSER", "stranger", "on", ">far", "~other:*", "+@consume", "+@read")
    ask("ACL", "SETUSER", "default", "resetpass", ">first")
    return redis


@pytest.fixture
def outside(server: ServerProcess, closed: Redis) -> Iterator[Reader]:  # noqa: ARG001
    with Reader(server.url) as one:
        yield one


def test_who_is_not_signed_in_sees_the_door(outside: Reader) -> None:
    found = outside.get(LETTERS)

    assert found.path.startswith("/sign-in")
    assert "mail" not in found.text
    assert outside.post("/do", [("do", "pause")]).status == 403


def test_signing_in_leads_to_the_page_that_was_wanted(outside: Reader) -> None:
    door = outside.get(LETTERS).forms["sign-in"]

    found = outside.send(door, ("user", "ops"), ("password", "SECRET"))

    assert found.path == LETTERS
    assert "1 dead letter" in found.text
    assert "ops" in found.text
    assert "Retry…" in found.text


@pytest.mark.parametrize(
    "wanted",
    [
        "//evil.example/",
        "https://evil.example/",
        "/\\evil.example",
        "javascript:1",
        "//[",
    ],
)
def test_signing_in_leads_to_no_other_place(outside: Reader, wanted: str) -> None:
    fields = ("user", "ops"), ("password", "SECRET"), ("next", wanted)

    assert outside.post("/sign-in", fields).path == "/"


def test_a_wrong_password_is_told_and_limited(outside: Reader) -> None:
    for _ in range(TRIES):
        found = outside.sign_in("ops", "guess")
        assert found.status == 403
        assert "Wrong user name or password." in found.text

    found = outside.sign_in("ops", "SECRET")
    assert found.status == 429
    assert "Too many wrong passwords." in found.text


def test_who_may_only_look_gets_no_buttons(outside: Reader) -> None:
    outside.sign_in("viewer", "LOOK")
    for path in ("/", "/queue?key=mail", "/dead?key=mail&group=senders&text=x"):
        assert outside.get(path).status == 200
    found = outside.get(LETTERS)

    assert "no such address" in found.text
    assert "Read-only access." in found.text
    assert "Retry…" not in found.text
    assert "checkbox" not in found.html


def test_times_are_the_servers(
    outside: Reader, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Who may look need not have the right to TIME, and the clock here may be wrong."""
    monkeypatch.setattr(SystemClock, "wall_ms", lambda _: 0)
    outside.sign_in("viewer", "LOOK")

    found = outside.get(LETTERS)

    assert "no such address" in found.text
    assert "1970-01-01" not in found.html


def test_no_button_is_shown_in_vain(outside: Reader, closed: Redis) -> None:
    closed.xadd("mail", {"to": "ann"})
    closed.execute_command("XGROUP", "PAUSE", "mail", "senders")
    outside.sign_in("viewer", "LOOK")

    found = outside.get("/")
    assert "Resume…" not in found.text
    assert found.links["Details"].startswith("/queue?key=mail")
    for do, right in (
        ("resume", "@manage"),
        ("discard", "@manage"),
        ("give-up&id=1-0", "@consume"),
    ):
        asked = outside.get(f"/ask?do={do}&key=mail&group=senders")
        assert f"User viewer needs the permission {right}." in asked.text
        assert "do" not in asked.forms

    outside.sign_in("ops", "SECRET")
    assert "Resume mail?" in outside.get(outside.get("/").links["Resume…"]).text


def test_a_change_is_made_with_the_rights_of_who_signed_in(
    outside: Reader, closed: Redis
) -> None:
    outside.sign_in("viewer", "LOOK")
    token = dict(outside.get(LETTERS).forms["sign-out"].fields)["token"]
    place = ("token", token), ("key", "mail"), ("group", "senders")

    found = outside.post("/do", [*place, ("do", "discard"), ("count", "1")])

    refusal = "Nothing was changed. User viewer lacks the permission for this."
    assert refusal in found.text
    assert closed.execute_command("XDLQ", "LEN", "mail", "senders") == 1


def test_what_a_user_may_not_read_is_not_shown(outside: Reader) -> None:
    outside.sign_in("stranger", "far")
    found = outside.get(LETTERS)

    assert found.status == 403
    assert "senders on mail is not accessible" in found.text
    assert "no such address" not in found.text


def test_a_session_ends_with_its_connections(outside: Reader, closed: Redis) -> None:
    outside.sign_in("ops", "SECRET")
    old = outside.get(LETTERS).forms["sign-out"]
    assert "ops" in {one["user"] for one in closed.client_list()}

    outside.send(old)

    assert outside.get(LETTERS).path.startswith("/sign-in")
    assert not is_connected(closed, "ops")


def test_each_sign_in_is_a_new_session(outside: Reader) -> None:
    tokens = set()
    for _ in range(2):
        outside.sign_in("ops", "SECRET")
        tokens.add(dict(outside.get(LETTERS).forms["sign-out"].fields)["token"])

    assert len(tokens) == 2


def test_the_cookie_is_for_these_pages_only(
    server: ServerProcess,
    closed: Redis,  # noqa: ARG001
) -> None:
    address = PublicURL("ops.example", "/queues", is_secure=True)
    with Reader(server.url, address) as one:
        fields = ("user", "ops"), ("password", "SECRET")
        found = one.post("/queues/sign-in", fields, follow=False)

    cookie = found.headers["Set-Cookie"].lower()
    for word in ("httponly", "samesite=strict", "secure", "path=/queues/", "max-age"):
        assert word in cookie


def test_a_link_from_elsewhere_finds_who_is_signed_in(outside: Reader) -> None:
    """A browser sends no cookie then, but does when the page loads itself again."""
    found = outside.get(LETTERS, Sec_Fetch_Site="cross-site")

    assert found.path == LETTERS
    assert '<meta http-equiv="refresh" content="0">' in found.html
