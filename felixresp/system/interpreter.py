"""Subprocesses and imports that a project's own modules cannot shadow.

A plain ``python -m`` or ``-c`` looks in the working directory and in PYTHONPATH first,
where a ``queue.py`` or ``lmdb.py`` would take the place of the real one.
"""

from __future__ import annotations

import os
import site
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import takewhile
from pathlib import Path
from pkgutil import iter_modules
from types import ModuleType

_LIBRARY = Path(os.__file__).parent


def code_command(code: str, *arguments: str) -> list[str]:
    """A command line like ``python -c``, with a safe import path."""
    code = f"import sys; sys.path[:] = {_import_path()!a}\n{code}"
    return [sys.executable, "-P", "-c", code, *arguments]


def module_command(module: str, *arguments: str) -> list[str]:
    """A command line like ``python -m``, with a safe import path."""
    code = f"import runpy; runpy.run_module({module!r}, run_name='__main__')"
    return code_command(code, *arguments)


@contextmanager
def standard_library_first() -> Iterator[None]:
    """Prefer the standard library for imports inside the block, and restore the
    project's modules afterwards."""
    path = sys.path[:]
    before_library = takewhile(lambda entry: not _is_library(entry), path)
    names = {module.name for module in iter_modules(before_library)}
    hidden = {
        name: sys.modules.pop(name, None)
        for name in names & sys.stdlib_module_names
        if not _is_standard(sys.modules.get(name))
    }

    sys.path.sort(key=_is_library, reverse=True)
    try:
        yield
    finally:
        sys.path[:] = path
        for name, module in hidden.items():
            sys.modules.pop(name, None)
            if module is not None:
                sys.modules[name] = module


def site_packages() -> list[str]:
    """The folders of installed packages, in the order in which Python searches them."""
    installed = {*site.getsitepackages(), site.getusersitepackages()}
    return [entry for entry in map(os.path.abspath, sys.path) if entry in installed]


def _import_path() -> list[str]:
    """sys.path, reordered: the standard library, this felixresp, installed packages,
    and last the rest, which may contain the dependencies."""
    entries = [os.path.abspath(entry) for entry in sys.path]
    ordered = [
        *filter(_is_library, entries),
        str(Path(__file__).parents[2]),
        *site_packages(),
        *entries,
    ]
    return list(dict.fromkeys(ordered))


def _is_library(entry: str) -> bool:
    return Path(entry) == _LIBRARY or Path(entry).name == "lib-dynload"


def _is_standard(module: ModuleType | None) -> bool:
    file = getattr(module, "__file__", None) or _LIBRARY  # Built-in modules have none.
    return module is not None and Path(file).is_relative_to(_LIBRARY)
