"""The package's page on an index such as PyPI: index_page.md, with absolute links."""

from __future__ import annotations

import re
from configparser import ConfigParser
from pathlib import Path

_RELATIVE_LINK = re.compile(r"\[([^]]+)\]\(([^):]+)\)")


def repository() -> str:
    """Return the repository's public address; empty until setup.cfg has one."""
    setup = ConfigParser()
    setup.read("setup.cfg", encoding="utf-8")
    return setup["metadata"].get("url", "").rstrip("/").removesuffix(".git")


def description() -> str:
    text = Path(__file__).with_suffix(".md").read_text(encoding="utf-8")
    if not repository():  # A relative link would lead nowhere.
        return _RELATIVE_LINK.sub(r"\1: `\2` in the repository", text)
    return _RELATIVE_LINK.sub(lambda link: f"[{link[1]}]({_address_of(link[2])})", text)


def project_urls() -> dict[str, str]:
    """Return the links that an index shows beside the description."""
    if not repository():
        return {}
    return {
        "Source": repository(),
        "Documentation": _address_of("docs/README.md"),
        "Changelog": _address_of("CHANGELOG.md"),
    }


def _address_of(file: str) -> str:
    """GitHub and GitLab both show a file of the default branch at this address."""
    return f"{repository()}/blob/HEAD/{file}"
