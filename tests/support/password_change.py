"""The commands that the manual gives for changing a password."""

import re

from tests.support.repository import ROOT


def commands(page: str, new: str) -> list[str]:
    """Those of a page in docs/operate, in their order."""
    text = (ROOT / "docs" / "operate" / f"{page}.md").read_text()
    section = text.partition("\n## Change a password\n")[2].partition("\n## ")[0]
    lines = re.findall(r"^ {7}(\S.*)", section, re.MULTILINE)
    return [line.replace("NEW", new) for line in lines]
