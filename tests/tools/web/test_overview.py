"""What needs a look stands first; every queue can be found."""

from __future__ import annotations

import pytest
from redis import Redis

from tests.tools.web.jobs import bury
from tests.tools.web.reader import Reader

pytestmark = pytest.mark.slow(everywhere=True)


def test_a_new_server_says_how_to_begin(reader: Reader) -> None:
    found = reader.get("/")

    assert "No queues yet" in found.text
    assert "XADD mail" in found.text


def test_what_needs_a_look_is_told_with_the_button_that_helps(
    reader: Reader, redis: Redis
) -> None:
    redis.xadd("sitemap", {"job": "crawl"})
    bury(redis, "invoice", "pdf", ["tax id is not valid"] * 2)
    redis.execute_command("XGROUP", "CREATE", "mail", "senders", "0", "MKSTREAM")
    redis.xadd("mail", {"to": "alice"})
    redis.execute_command("XGROUP", "PAUSE", "mail", "senders")

    found = reader.get("/")

    assert "2 of 3 queues need attention" in found.text
    assert "2 dead letters in the last hour. tax id is not valid" in found.text
    assert "2 dead letters" in reader.get(found.links["Dead letters"]).text
    assert "Resume mail?" in reader.get(found.links["Resume…"]).text


def test_all_is_well_without_a_list_of_findings(reader: Reader, redis: Redis) -> None:
    for name in ("sitemap", "tax-report"):
        redis.xadd(name, {"job": "x"})

    found = reader.get("/")

    assert "All 2 queues are healthy" in found.text
    assert "No jobs are waiting." in found.text


def test_a_queue_is_found_by_a_part_of_its_name(reader: Reader, redis: Redis) -> None:
    for name in ("mail*", "mail-x", "other"):
        redis.xadd(name, {"job": "x"})

    assert list_of(reader, "/?q=ail") == ["mail*", "mail-x"]
    assert list_of(reader, "/?q=l*") == ["mail*"]
    found = reader.get("/?q=%3Cb%3E")
    assert "No queue has “<b>” in its name" in found.text
    assert found.links["Show all queues"] == "/"


def test_pages_and_orders_lead_through_all(reader: Reader, redis: Redis) -> None:
    names = [f"queue-{number:02}" for number in range(45)]
    for name in names:
        redis.xadd(name, {"job": "x"})

    path, seen = "/?sort=key", []
    for words in ("1-20 of 45", "21-40 of 45", "41-45 of 45"):
        found = reader.get(path)
        assert words in found.text
        seen += list_of(reader, path)
        path = found.links.get("Next 20") or found.links.get("Next 5") or ""

    assert seen == names
    assert path == ""


@pytest.mark.parametrize(
    "query", ["sort=x&state=x&skip=-1", "skip=9x", "skip=" + "9" * 99]
)
def test_a_strange_link_shows_something(
    reader: Reader, redis: Redis, query: str
) -> None:
    redis.xadd("mail", {"job": "x"})

    assert reader.get(f"/?{query}").status == 200


def list_of(reader: Reader, path: str) -> list[str]:
    """The queues on this page, in its order."""
    links = reader.get(path).links
    return [name for name, place in links.items() if place.startswith("/queue?key=")]


def test_a_link_with_too_much_in_it_is_refused(reader: Reader) -> None:
    assert reader.get("/?" + "a=1&" * 300).status == 400
