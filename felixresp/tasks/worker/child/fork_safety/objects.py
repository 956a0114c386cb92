"""Find the objects that the application has created, without importing a library."""

from __future__ import annotations

import gc
import sys
from typing import Any


def instances_of(*class_paths: str) -> list[Any]:
    """Return the instances of classes such as ``"sqlite3.Connection"``.

    ``gc.freeze`` hides the objects that exist when it is called.
    """
    classes = tuple(filter(None, map(_loaded_class, class_paths)))
    if not classes:
        return []

    # isinstance would evaluate lazy objects, such as Django's settings.
    return [one for one in gc.get_objects() if issubclass(type(one), classes)]


def _loaded_class(path: str) -> type | None:
    module, _, name = path.rpartition(".")
    found = getattr(sys.modules.get(module), name, None)
    return found if isinstance(found, type) else None
