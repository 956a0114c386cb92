"""Any name comes back from a URL and from a hidden field as it was."""

from __future__ import annotations

from hypothesis import example, given
from hypothesis import strategies as st

from felixresp.tools.web.links import in_url, link, name_from_url, name_in_url
from felixresp.tools.web.visit import read_values


@given(st.binary())
@example(b"~2f%2f/../\r\n\0\xff&=+ #?")
@example(b"")
def test_a_name_survives_a_link(name: bytes) -> None:
    there = link("", "queue", {"key": name, "skip": 20, "q": "", "group": None})

    found = read_values(there.partition("?")[2])

    assert there.isascii()
    assert name_from_url(found["key"][0]) == name
    assert found["skip"] == ["20"]
    assert set(found) == {"key", "skip"}


@given(st.binary())
def test_a_name_survives_a_form(name: bytes) -> None:
    """A browser changes line ends, zeros and what is no UTF-8."""
    [(_, value)] = in_url({"key": name})

    assert value.isascii()
    assert value.isprintable()
    assert name_from_url(value) == name


def test_a_usual_name_is_easy_to_read() -> None:
    assert name_in_url(b"shop:eu-1/orders_v2") == "shop:eu-1/orders_v2"
    assert link("/jobs", "queue", {"key": b"a:b"}) == "/jobs/queue?key=a:b"
