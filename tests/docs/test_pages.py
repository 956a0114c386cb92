"""An example that is wrong, or has moved, fails its test."""

from __future__ import annotations

import pytest

from tests.docs.pages import Page

TEXT = """\
## Right
```python
# No heading
url = "redis://localhost:6379"
```
```pycon
>>> port = url[-4:]
>>> port
'7000'
```
## Wrong
```pycon
>>> 1 + 1
3
```
"""


@pytest.fixture
def page(tmp_path):
    (tmp_path / "page.md").write_text(TEXT)
    return Page(str(tmp_path / "page.md"))


def test_the_blocks_of_a_section_share_their_names(page):
    names = {}

    page.run("Right", names, "redis://127.0.0.1:7000")

    assert names["port"] == "7000"


@pytest.mark.parametrize(("heading", "why"), [("Wrong", "line 13"), ("Gone", "has no")])
def test_a_wrong_or_missing_example_fails(page, heading, why):
    with pytest.raises(AssertionError, match=why):
        page.run(heading, {}, "")
