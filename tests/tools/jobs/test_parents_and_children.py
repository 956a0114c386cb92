"""A child leads to its parent, and a parent to its children, also after success."""

import json
import re

import pytest

from felixresp.client.step_format import Parent
from felixresp.job_format import HISTORY_NAME, side_key
from felixresp.tools.web.pages import children as children_page
from tests.tools.jobs.joins import suspended_parent
from tests.tools.jobs.test_steps import sign_in_as
from tests.tools.jobs.test_succeeded import create, succeed
from tests.tools.web.reader import Reader

pytestmark = pytest.mark.slow(everywhere=True)

ORDER = "/entry?key=orders&group=workers&id=5-0"
CHILDREN = "Search for its children"


def parent_field(position, entry="5-0", **more):
    return Parent("orders", "ordér", entry, "<b>ship", position, 4, **more).text()


def child(position, **more):
    parent = parent_field(position, **more)
    return {"task": "book", "args": f"[{position}]", "parent": parent}


@pytest.fixture
def order(redis):
    """A succeeded workflow, whose queue ``shipping`` has a stranger's job too."""
    create(redis, "orders", "shipping", "mail:{0}", "mail:{1}")
    succeed(redis, "orders", "5-0", task="fulfil", id="ordér")
    succeed(redis, "shipping", task="stranger", args=parent_field(0))


@pytest.mark.usefixtures("order")
def test_the_children_are_listed_from_all_queues_and_states(redis, reader):
    succeed(redis, "mail:{1}", **child(2))
    succeed(redis, "shipping", stays=True, **child(1))
    succeed(redis, "shipping", **child(0))
    succeed(redis, "shipping", **child(9, entry="5-01"))  # An earlier job's child.
    redis.xadd("shipping", child(3))
    redis.xgroup_create("shipping", "audit", 0)

    listed = reader.get(reader.get(ORDER).links[CHILDREN])

    assert listed.calls == ["book(0)", "book(1)", "book(2)", "book(3)"]
    assert "4 children" in listed.text
    first = reader.get(listed.links["book"])
    assert "It is child 1 of 4 in the step “<b>ship” of a job in orders." in first.text
    assert "<b>ship" not in first.html
    assert reader.get(first.links["Show its parent"]).heading == "fulfil"


@pytest.mark.usefixtures("order")
def test_many_children_are_listed_in_pages(redis, reader, monkeypatch):
    monkeypatch.setattr(children_page, "ROWS", 20)
    for position in range(70):
        succeed(redis, "shipping" if position % 7 else "mail:{0}", **child(position))

    pages = [reader.get(reader.get(ORDER).links[CHILDREN])]
    while (path := pages[-1].links.get("Next page")) and len(pages) < 10:
        pages.append(reader.get(path))

    assert len(pages) > 1
    listed = sorted(call for page in pages for call in page.calls)
    assert listed == sorted(f"book({position})" for position in range(70))


@pytest.mark.usefixtures("order")
def test_a_list_without_children_names_the_queues_without_a_history(reader):
    text = reader.get(reader.get(ORDER).links[CHILDREN]).text

    assert "No children were found" in text
    assert "no history of succeeded jobs to search in mail." in text


def test_an_unfinished_parent_lists_its_succeeded_children_too(redis, reader, call):
    parent, _ = suspended_parent(redis, 3)
    field = Parent("albums", "own-parent", parent, "<i>resize", 0, 3).text()
    record = {"task": "resize", "args": "[0]", "entry": "1-0", "parent": field}
    redis.xadd(side_key("photos", HISTORY_NAME), record)

    page = reader.get(f"/entry?key=albums&group=workers&id={parent}")

    calls = reader.get(page.links[CHILDREN]).calls
    assert calls == ["resize(0)", "resize(1)", "resize(2)"]
    assert "felixresp find own-parent --text" in call("jobs show albums", parent)


@pytest.mark.usefixtures("order")
def test_a_viewer_follows_the_links_with_hidden_arguments(server, redis):
    succeed(redis, "shipping", **child(0))

    with Reader(server.url, hides_arguments=True) as reader:
        sign_in_as(reader, redis, "viewer")
        listed = reader.get(reader.get(ORDER).links[CHILDREN])
        first = reader.get(listed.links["book"])

        assert listed.calls == ["book(…)"]
        assert reader.get(first.links["Show its parent"]).heading == "fulfil"
        assert reader.get("/children?key=orders&id=6-0").status == 404


@pytest.mark.usefixtures("order")
def test_the_command_line_leads_both_ways(redis, call):
    entry = succeed(redis, "shipping", **child(1))

    shown = call("jobs show shipping", entry)
    (to_parent,) = re.findall("Its parent: felixresp (.+)", shown)
    (to_children,) = re.findall(f"{CHILDREN}: felixresp (.+)", call(to_parent))

    assert "It is child 2 of 4" in shown
    assert "book(1)" in call(to_children.replace("'", ""))
    as_json = json.loads(call("jobs show shipping --json", entry))
    assert "5-0" in json.dumps(as_json["steps"]["parent"])


@pytest.mark.usefixtures("order")
@pytest.mark.parametrize(
    ("text", "count"), [("ordér", 1), ("ordé", 0), ("4", 0), ("1799", 0)]
)
def test_a_search_matches_no_part_of_a_parent(redis, text, count):
    create(redis, "mail")
    succeed(redis, "mail", "7-0", **child(0, entry="1799000000000-0"))

    scan = "XJOB", "SCAN", "mail", "workers", "SUCCEEDED", 0, "TEXT", text
    assert len(redis.execute_command(*scan)[1]) == count


@pytest.mark.parametrize(
    ("field", "kept"),
    [
        (parent_field(1), parent_field(1)),
        (parent_field(1, keys=(("orders", "k" * 2000),)), parent_field(1)),
        (parent_field(1, return_exceptions=True), parent_field(1)),
        (r'["a\"","b\\","5-0","c",0,1]', r'["a\"","b\\","5-0","c",0,1]'),
        ("ann@example.com", None),
        (Parent("orders", "x" * 1000, "5-0", "ship", 0, 1).text(), None),
    ],
    ids=["plain", "keys", "return_exceptions", "escapes", "other use", "too long"],
)
def test_a_record_keeps_only_the_place_in_the_join(redis, reader, field, kept):
    create(redis, "mail")
    entry = succeed(redis, parent=field)

    ((_, record),) = redis.xrange(side_key("mail", HISTORY_NAME))
    assert record.get("parent") == kept
    page = reader.get(f"/entry?key=mail&group=workers&id={entry}")
    assert ("Show its parent" in page.links) == bool(kept)


def test_a_record_without_steps_offers_no_children(redis, reader, call):
    create(redis, "mail")
    redis.xadd(side_key("mail", HISTORY_NAME), {"task": "send", "entry": "5-0"})

    page = reader.get("/entry?key=mail&group=workers&id=5-0")

    assert page.heading == "send"
    assert CHILDREN not in page.text + call("jobs show mail 5-0")
