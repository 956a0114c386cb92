"""Find a class again by its name, among those that the process has already loaded.

The name comes from the server, so nothing is imported.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Any

Names = Sequence[Sequence[str]]  # The module and name of a class, then of its bases.

STAND_IN = "_felixresp_stand_in"  # Marks a subclass that stands for its bases.


def names_of(kind: type, base: type) -> Names:
    return [
        (one.__module__, one.__qualname__)
        for one in kind.__mro__
        if issubclass(one, base) and STAND_IN not in vars(one)
    ]


def loaded_classes(names: Names, base: type) -> list[Any]:
    """Return the class. There are several if a function makes one at each call."""
    module, name = names[0]
    found: object = sys.modules.get(module)
    for part in name.split("."):  # Not getattr: a module's own may import.
        found = getattr(found, "__dict__", {}).get(part)
    if isinstance(found, type) and issubclass(found, base):
        return [found]
    named = [one for one in _subclasses(base) if one.__qualname__ == name]
    if in_module := [one for one in named if one.__module__ == module]:
        return in_module
    # A deploy may have moved it.
    lineage = [name for _, name in names]
    return [one for one in named if [n for _, n in names_of(one, base)] == lineage]


def _subclasses(base: type) -> list[type]:
    found: dict[type, None] = {}
    unseen = [base]
    while unseen:
        below: list[type] = type.__subclasses__(unseen.pop())
        for one in below:
            if one not in found and STAND_IN not in vars(one):
                found[one] = None
                unseen.append(one)
    return list(found)
