"""Read the parts of a job's page."""

from __future__ import annotations

import re

from tests.tools.web.reader import Answer


def _texts(pattern: str, page: Answer) -> list[str]:
    found = re.findall(pattern, page.html, re.DOTALL)
    return [Answer(page.status, {}, page.path, html).text for html in found]


def state_on(page: Answer) -> str:
    """The state beside the title."""
    (state,) = _texts(r"</h1>\s*(<span .*?</span>)", page)
    return state


def timeline_of(page: Answer) -> list[str]:
    """The headings of the timeline's parts and rows."""
    return _texts(r'<th scope="row(?:group)?".*?</th>', page)
