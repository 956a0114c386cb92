"""An example that is wrong, or has moved, fails its test."""

from __future__ import annotations

import pytest

from tests.docs.support.pages import NO_SERVER, Page, local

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
    return Page(tmp_path / "page.md")


def test_the_blocks_of_a_section_share_their_names(page):
    names = {}

    page.run("Right", names, "redis://127.0.0.1:7000")

    assert names["port"] == "7000"


@pytest.mark.parametrize(("heading", "why"), [("Wrong", "line 13"), ("Gone", "has no")])
def test_a_wrong_or_missing_example_fails(page, heading, why):
    with pytest.raises(AssertionError, match=why):
        page.run(heading, {}, NO_SERVER)


@pytest.mark.parametrize("code", ["App()", "Redis(port=6379)", "redis://[::1]:6380"])
def test_code_for_a_developers_own_server_is_refused(code):
    with pytest.raises(AssertionError, match="not for the test's server"):
        local(code, NO_SERVER)
