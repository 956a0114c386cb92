"""The names that a page asks mkdocstrings to document."""

from __future__ import annotations

import re
from pathlib import Path

import yaml

_DIRECTIVE = re.compile(r"^::: (\S+)\n((?: +.+\n)*)", re.MULTILINE)


def documented(page: Path) -> dict[str, bool]:
    """Map each dotted name, which is also its anchor, to whether it is a class whose
    constructor is shown."""
    names = {}
    for name, block in _DIRECTIVE.findall(page.read_text()):
        options = yaml.safe_load(block)["options"] if block else {}
        names[name] = options.get("merge_init_into_class", False)
        names |= {f"{name}.{member}": False for member in options.get("members", ())}
    return names
