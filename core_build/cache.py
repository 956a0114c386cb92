"""Keep the last build's libraries in build/, for as long as its inputs are the same.

A stamp has the hashes of the inputs and of the libraries. It is removed before a build
and written after it, so a build that fails or is interrupted leaves none.
"""

from __future__ import annotations

import hashlib
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from core_build import toolchain

_FOLDER = Path("build", f"core.{sys.implementation.cache_tag}")
_STAMP = _FOLDER / "stamp"
LIBRARIES = _FOLDER / "lib"
WORK = _FOLDER / "work"
_SOURCE_SUFFIXES = (".py", ".pyi", ".c", ".h")


def libraries() -> list[Path]:
    return sorted(LIBRARIES.rglob("*.so"))


def is_current() -> bool:
    """Whether the libraries are intact, and a build would give the same ones."""
    if toolchain.profile_step():  # The recorded profile is an input too.
        return False
    try:
        return _STAMP.read_bytes() == _hash_inputs() + _hash_files(libraries())
    except OSError:
        return False


@contextmanager
def locked() -> Iterator[None]:
    """Wait for any other build in this checkout."""
    import fcntl  # noqa: PLC0415  # Windows has none.

    _FOLDER.mkdir(parents=True, exist_ok=True)
    with (_FOLDER / "lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


@contextmanager
def rebuilding() -> Iterator[None]:
    """Empty the cache, and stamp what the block builds if it succeeds."""
    _STAMP.unlink(missing_ok=True)
    _empty(LIBRARIES)
    if toolchain.profile_step() != "use":  # The profile lies beside the object files.
        _empty(WORK)
    inputs = _hash_inputs()
    yield
    if _hash_inputs() == inputs:  # A source may have been edited meanwhile.
        _STAMP.write_bytes(inputs + _hash_files(libraries()))


def _empty(folder: Path) -> None:
    if folder.exists():
        shutil.rmtree(folder)
    folder.mkdir()


def _hash_inputs() -> bytes:
    # All modules count: mypyc takes types and constants from uncompiled ones too.
    sources = [
        path
        for package in ("felixresp", "core_build")
        for path in sorted(Path(package).rglob("*"))
        if path.suffix in _SOURCE_SUFFIXES and path.is_file()
    ]
    tools = hashlib.sha256(toolchain.identity().encode()).digest()
    return tools + _hash_files([toolchain.MODULE_LIST, *sources])


def _hash_files(paths: list[Path]) -> bytes:
    digest = hashlib.sha256()
    for path in paths:
        content = path.read_bytes()
        digest.update(b"%b\0%d\0" % (bytes(path), len(content)))
        digest.update(content)
    return digest.digest()
