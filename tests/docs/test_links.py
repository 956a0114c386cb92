"""Every link in the documents leads to a file, and to a heading or API name in it."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

import pytest

from tests.docs.support.pages import DOCUMENTS
from tests.docs.support.python_api import documented
from tests.support.repository import DOCS


@cache
def _anchors(page: Path) -> set[str]:
    return {*_heading_anchors(page), *documented(page)}


def _heading_anchors(page: Path) -> set[str]:
    """As GitHub makes them of headings: without links and signs, in lower case."""
    prose = re.sub(r"^```.*?^```", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)
    headings = re.findall(r"^#+ (.+)$", prose, re.MULTILINE)
    return {re.sub(r"[^\w -]", "", name.lower()).replace(" ", "-") for name in headings}


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: path.name)
def test_every_link_leads_to_a_place_that_exists(document: Path) -> None:
    links = re.findall(r"\]\(([^)#:]*)(?:#([^)]+))?\)", document.read_text())
    lost = []
    for name, anchor in links:
        page = document.parent / name if name else document
        if not page.is_file() or (anchor and anchor not in _anchors(page)):
            lost.append(f"{name}#{anchor}" if anchor else name)

    assert lost == []


def test_the_first_page_of_the_manual_links_to_every_other() -> None:
    first = DOCS / "README.md"
    linked = {DOCS / name for name in re.findall(r"\]\(([^)#]+)", first.read_text())}

    assert set(DOCS.rglob("*.md")) - linked == {first}
