"""Every link in the documents leads to a file, and to a heading or API name in it.

So does every path of the manual that the program, an example or a build file names.
"""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

import pytest

from tests.docs.support.pages import DOCUMENTS
from tests.docs.support.python_api import documented
from tests.support.repository import DOCS, ROOT


@cache
def _anchors(page: Path) -> set[str]:
    return {*_heading_anchors(page), *documented(page)}


def _heading_anchors(page: Path) -> set[str]:
    """As GitHub makes them of headings: without links and signs, in lower case."""
    prose = re.sub(r"^```.*?^```", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)
    headings = re.findall(r"^#+ (.+)$", prose, re.MULTILINE)
    return {re.sub(r"[^\w -]", "", name.lower()).replace(" ", "-") for name in headings}


def _dead(links: list[tuple[str, str]], origin: Path) -> list[str]:
    """The links, each a path and an anchor, that lead nowhere from that file."""
    dead = []
    for name, anchor in links:
        page = origin.parent / name if name else origin
        if not page.is_file() or (anchor and anchor not in _anchors(page)):
            dead.append(f"{name}#{anchor}" if anchor else name)
    return dead


def _dead_paths(source: str) -> list[str]:
    joined = re.sub(r'"\n\s*f?"', "", source)  # A string may go on in the next line.
    paths = re.findall(r"\b(docs/[\w/-]+\.md)(?:#([\w.-]*\w))?", joined)
    return _dead(paths, ROOT / "README.md")


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: path.name)
def test_every_link_leads_to_a_place_that_exists(document: Path) -> None:
    links = re.findall(r"\]\(([^)#:]*)(?:#([^)]+))?\)", document.read_text())

    assert _dead(links, document) == []


@pytest.mark.parametrize("files", ["felixresp/**/*", "examples/**/*", "*"])
def test_every_path_outside_the_manual_leads_to_a_place_in_it(files: str) -> None:
    dead = [
        (file.name, path)
        for file in ROOT.glob(files)
        if file.is_file() and file.suffix not in {".md", ".pyc", ".so"}
        for path in _dead_paths(file.read_text(errors="replace"))
    ]

    assert dead == []


@pytest.mark.parametrize(
    ("source", "dead"),
    [
        ("# See docs/operate/backup.md#restore.", []),
        ("# See docs/gone.md.", ["docs/gone.md"]),
        ('"see docs/README.md#gone"', ["docs/README.md#gone"]),
        ('"see docs/README.md"\n    "#gone"', ["docs/README.md#gone"]),
    ],
)
def test_a_dead_page_or_anchor_is_noticed(source: str, dead: list[str]) -> None:
    assert _dead_paths(source) == dead


def _pages_in(*folders: str) -> set[Path]:
    return {page for folder in folders for page in (DOCS / folder).rglob("*.md")}


def _linked_from(index: Path) -> set[Path]:
    names = re.findall(r"\]\(([^)#]+\.md)", index.read_text())
    return {(index.parent / name).resolve() for name in names}


def test_the_first_page_lists_the_manual_and_one_page_of_each_other_part() -> None:
    manual = {*DOCS.glob("*.md"), *_pages_in("guides", "operate")}
    others = {DOCS / "reference/README.md", DOCS / "internals/architecture.md"}

    assert _linked_from(DOCS / "README.md") | {DOCS / "README.md"} == manual | others


@pytest.mark.parametrize(
    ("index", "folder"),
    [
        (DOCS / "reference/README.md", "reference"),
        (ROOT / "CONTRIBUTING.md", "internals"),
    ],
    ids=["reference", "internals"],
)
def test_each_other_part_has_a_list_of_its_pages(index: Path, folder: str) -> None:
    assert _pages_in(folder) - _linked_from(index) - {index} == set()


def test_the_navigation_of_the_site_has_every_page_for_users() -> None:
    nav = (ROOT / "mkdocs.yml").read_text().partition("\nnav:\n")[2]
    listed = re.findall(r"^ +- (?:.+: )?(\S+\.md)$", nav, re.MULTILINE)

    assert {DOCS / name for name in listed} == _pages_in(".") - _pages_in("internals")
