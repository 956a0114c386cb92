"""Which lines of `interface.py` a release promises: it lists internal names too."""

from __future__ import annotations

import inspect
from pathlib import Path
from pkgutil import resolve_name

from tests.docs.test_python_api import NAMES, items
from tests.released.test_interface import RELEASED


def drop_internal_names(file: Path) -> None:
    released = set(RELEASED.read_text().splitlines())
    lines = file.read_text().splitlines()
    kept = [line for line in lines if line in released or is_public(line)]
    file.write_text("\n".join(kept) + "\n")


def is_public(line: str) -> bool:
    """A Python name is public if the manual's reference shows it."""
    kind, place, *parameter = line.split()
    if kind != "python":
        return True
    if parameter and (parameter[0] == "self" or parameter[0].startswith("_")):
        return False
    name = f"felixresp.{place}"
    owner, _, member = name.rpartition(".")
    if member == "__init__":
        return NAMES.get(owner, False)
    if name not in NAMES:
        return owner in NAMES and member in items(owner, "Attributes")
    if parameter and inspect.isclass(resolve_name(name)):
        return NAMES[name]  # Whether the reference shows the constructor.
    return True
