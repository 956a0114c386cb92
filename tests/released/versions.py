"""The versions of releases."""

from __future__ import annotations

import re
import subprocess

from tests.support.repository import ROOT


def numbers(version: str) -> list[int]:
    """A key for sorting, by which 0.10.0 follows 0.9.0."""
    return [int(number) for number in version.split(".")]


def version_of(commit: str) -> str:
    """Its `__version__`, or an empty string if this clone lacks the commit."""
    file = f"{commit}:felixresp/__init__.py"
    show = "git", "-C", ROOT, "show", "--end-of-options", file
    source = subprocess.run(show, capture_output=True, check=False, text=True).stdout
    found = re.search(r'^__version__ = "(.+)"', source, re.M)
    return found[1] if found else ""
