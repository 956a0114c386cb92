"""After a change to users, each request gets what a new connection would get."""

from __future__ import annotations

from pathlib import Path

import pytest
from redis import Redis

from felixresp.clock import seconds
from felixresp.tools.web import responses
from tests.support.server_process import HOST, ServerProcess
from tests.tools.web.jobs import bury
from tests.tools.web.reader import Reader

pytestmark = pytest.mark.slow(everywhere=True)

LETTERS = "/dead?key=mail&group=senders"
DISCARD = "/ask?do=discard&key=mail&group=senders"


@pytest.mark.parametrize(
    "change",
    [
        "CONFIG SET requirepass secret",
        "ACL SETUSER default >secret",
        "ACL SETUSER default off",
    ],
)
@pytest.mark.parametrize("first", ["page", "metrics", "discard"])
def test_visitors_are_locked_out_at_once(
    reader: Reader, redis: Redis, change: str, first: str
) -> None:
    bury(redis, "mail", "senders", ["no such address"])
    form = reader.get(DISCARD).forms["do"]
    assert reader.get("/metrics").status == 200

    redis.execute_command(*change.split())

    if first == "metrics":
        assert reader.get("/metrics").status == 401
    else:
        found = reader.send(form) if first == "discard" else reader.get(LETTERS)
        assert found.path.startswith("/sign-in")
    assert redis.execute_command("XDLQ", "LEN", "mail", "senders") == 1


@pytest.mark.parametrize(
    "change", ["SETUSER ann resetpass >new", "SETUSER ann off", "DELUSER ann"]
)
def test_a_session_ends_with_its_password(
    reader: Reader, redis: Redis, change: str
) -> None:
    bury(redis, "mail", "senders", ["no such address"])
    allow = "ACL", "SETUSER", "ann", "reset", "on", ">old", "~*", "+@all"
    redis.execute_command(*allow)
    redis.config_set("requirepass", "secret")
    reader.sign_in("ann", "old")
    form = reader.get(DISCARD).forms["do"]

    redis.execute_command("ACL", *change.split())

    assert reader.send(form).path.startswith("/sign-in")
    assert redis.execute_command("XDLQ", "LEN", "mail", "senders") == 1
    redis.execute_command(*allow)
    assert reader.get(LETTERS).path.startswith("/sign-in")


@pytest.mark.parametrize("rule", [">secret", "-xoverview"])
def test_a_refused_visitor_gets_no_cached_page_while_the_server_is_away(
    tmp_path: Path, rule: str
) -> None:
    with ServerProcess.start(tmp_path) as server, Reader(server.url) as reader:
        with Redis(HOST, server.port) as redis:
            redis.xadd("mail", {"to": "alice"})
            assert "mail" in reader.get("/").links
            redis.execute_command("ACL", "SETUSER", "default", rule)
        reader.get("/?q=other")
        server.terminate()

        assert "mail" not in reader.get("/").links


@pytest.mark.slow
def test_only_an_open_page_keeps_its_figures_while_the_server_is_away(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def is_shown_after(delay_s: int) -> bool:
        monkeypatch.setattr(responses, "seconds", lambda: seconds() + delay_s)
        return "mail" in reader.get("/").links

    with ServerProcess.start(tmp_path) as server, Reader(server.url) as reader:
        with Redis(HOST, server.port) as redis:
            redis.xadd("mail", {"to": "alice"})
        reader.get("/")
        server.terminate()

        assert all(map(is_shown_after, range(0, 100, 5)))
        assert not is_shown_after(200)
