"""Neither another page nor what users stored can act for who looks at these."""

from __future__ import annotations

from pathlib import Path

import pytest
from redis import Redis

from felixresp.client.reply_maps import named
from felixresp.tools.web.access.public_url import PublicURL
from tests.support.server_process import HOST, ServerProcess
from tests.tools.web.jobs import bury
from tests.tools.web.reader import Fields, Form, Reader

pytestmark = pytest.mark.slow(everywhere=True)

RAW = b"\xff\xfe/../?&\r\n\0"
MARKUP = "</td><script>alert(1)</script><img src=x onerror=alert(2)>\u202e"
PLACES = [
    "/",
    "/dead?key=mail&group=senders",
    "/sign-in",
    "/nothing",
    "/ask?do=x",
    "/ask?do=give-up&key=mail&group=senders",
]


@pytest.mark.parametrize("path", [*PLACES, "/static/page.js", "/static/../links.py"])
def test_every_answer_protects_who_reads_it(reader: Reader, path: str) -> None:
    headers = reader.get(path).headers

    policy = headers["Content-Security-Policy"]
    assert not {word for word in ("unsafe", "data:", "http", "*") if word in policy}
    assert "default-src 'none'" in policy
    assert "frame-ancestors 'none'" in policy
    assert headers["X-Content-Type-Options"] == "nosniff"
    cached = "no-cache" if "page.js" in path else "no-store"
    assert headers["Cache-Control"] == cached


@pytest.mark.parametrize("path", PLACES)
def test_pages_need_no_script_within_them(reader: Reader, path: str) -> None:
    """The policy would stop it, and styles too."""
    html = reader.get(path).html

    assert "style=" not in html
    assert " on" not in {word[:3] for word in html.split('"')[::2] if "=" in word}
    assert html.count("<script") == html.count('<script src="/static/')


def test_a_page_of_somebody_else_cannot_read_these(reader: Reader) -> None:
    found = reader.get("/", Host="evil.example")

    assert found.status == 403
    assert "Unknown host name" in found.text


def test_the_pages_answer_to_the_name_that_was_given(server: ServerProcess) -> None:
    with Reader(server.url, PublicURL("ops.example", "/queues")) as one:
        assert one.get("/queues/sign-in", Host="ops.example").status == 200
        assert one.get("/sign-in", Host="ops.example").status == 404


@pytest.fixture
def pause(reader: Reader, redis: Redis) -> Form:
    """What a page sends to pause a group."""
    redis.execute_command("XGROUP", "CREATE", "mail", "senders", "0", "MKSTREAM")
    return reader.get("/ask?do=pause&key=mail&group=senders").forms["do"]


def is_paused(redis: Redis) -> bool:
    told = redis.execute_command("XGROUP", "DESCRIBE", "mail", "senders")
    return bool(named(told)["paused"])


def test_a_form_of_ours_changes_something(
    reader: Reader, redis: Redis, pause: Form
) -> None:
    found = reader.send(pause)

    assert "Group paused." in found.text
    assert is_paused(redis)


def test_a_form_from_elsewhere_changes_nothing(
    reader: Reader, redis: Redis, pause: Form
) -> None:
    for origin in ("https://evil.example", "null", "http://127.0.0.1:1"):
        found = reader.post(pause.action, pause.fields, Origin=origin)
        assert found.status == 403
        assert "Nothing was changed" in found.text

    assert not is_paused(redis)


@pytest.mark.parametrize("token", ["", "x", "\u00e4"])
def test_a_form_without_the_sessions_token_changes_nothing(
    reader: Reader, redis: Redis, pause: Form, token: str
) -> None:
    fields: Fields = [*pause.fields, ("token", token)]

    assert reader.post(pause.action, fields).status == 403
    assert not is_paused(redis)


def test_a_link_changes_nothing(reader: Reader, redis: Redis, pause: Form) -> None:
    query = "&".join(f"{name}={value}" for name, value in pause.fields)

    assert reader.get(f"{pause.action}?{query}").status == 405
    assert not is_paused(redis)


def test_what_is_stored_stays_text(reader: Reader, redis: Redis) -> None:
    [id_] = bury(redis, MARKUP, MARKUP, [MARKUP], {MARKUP: MARKUP})

    letters = reader.get(reader.get("/").links["Dead letters"])
    entry = reader.get(letters.links[id_.decode()])

    for page in (reader.get("/"), letters, entry):
        assert page.status == 200
        assert "<script>alert(1)</script>" in page.text
        assert "\u202e" not in page.html
        assert "img" not in page.tags


def test_names_of_any_bytes_lead_where_they_should(
    reader: Reader, redis: Redis
) -> None:
    [id_] = bury(redis, RAW, RAW, [RAW], {RAW: RAW})

    letters = reader.get(reader.get("/").links["Dead letters"])
    entry = reader.get(letters.links[id_.decode()])
    found = reader.send(reader.get(entry.links["Retry this job…"]).forms["do"])

    assert "1 queued for retry." in found.text
    assert redis.execute_command("XDLQ", "LEN", RAW, RAW) == 0


def test_a_damaged_link_is_told_and_no_more(reader: Reader, redis: Redis) -> None:
    bury(redis, "mail", "senders", ["late"])

    for which in ("chosen", "match"):
        path = f"/ask?do=give-up&key=mail&group=senders&which={which}"
        found = reader.get(path)
        assert (found.status, found.heading) == (400, "Invalid link")


@pytest.mark.slow
def test_long_entries_take_little_memory(tmp_path: Path) -> None:
    """Pages are kept while the server is away, but not those of long entries."""
    with ServerProcess.start(tmp_path) as server, Reader(server.url) as reader:
        with Redis(HOST, server.port) as redis:
            short = bury(redis, "short", "g", ["late"], {"f": "v"})[0].decode()
            fields = {f"f{number}": "v" * 60_000 for number in range(99)}
            long = bury(redis, "long", "g", ["late"], fields)[0].decode()
        places = (
            f"/entry?key=short&group=g&id={short}",
            f"/entry?key=long&group=g&id={long}",
        )
        found = [reader.get(place) for place in places]
        server.terminate()

        assert "81 more fields" in found[1].text
        assert len(found[1].html) < 2**20 + 100_000
        kept = [short in reader.get(place).text for place in places]
        assert kept == [True, False]


@pytest.mark.parametrize("body", [b"\xff", b"a&" * 300, b"token=%ff&do=%00"])
@pytest.mark.parametrize("path", ["/do", "/sign-in"])
def test_a_damaged_form_is_told_and_no_more(
    reader: Reader, path: str, body: bytes
) -> None:
    assert reader.post(path, body).status in (400, 403)
