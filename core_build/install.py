"""Put the whole core into the package, or else the reason why it is missing."""

from __future__ import annotations

import os
import shutil
import sys
import sysconfig
from pathlib import Path

from core_build import cache, reasons, toolchain
from core_build.compiler import compile_core
from core_build.reasons import BuildFailed, Reason

REASON_FILE = Path("felixresp/no_core.txt")  # felixresp/build_info.py reads it.
# release_files.py sets this variable when it builds the plain wheel for publication.
PLAIN_WHEEL_VARIABLE = "FELIX_PLAIN_WHEEL"


def reason_to_skip() -> Reason | None:
    """Say why no compilation is tried, if so."""
    if os.environ.get(PLAIN_WHEEL_VARIABLE):
        return reasons.PLAIN_WHEEL
    if sys.platform != "linux" or sys.implementation.name != "cpython":
        return reasons.WRONG_PLATFORM
    if _wanted_core() == "python":
        return reasons.NOT_WANTED
    program = toolchain.compiler()[0]
    if not shutil.which(program):
        return reasons.no_compiler(program)
    if not toolchain.python_header().exists():
        return reasons.NO_HEADERS
    return None


def requirements() -> list[str]:
    """List what the build needs besides setuptools."""
    if reason_to_skip() or cache.is_current():
        return []
    return [f"mypy=={toolchain.MYPY_VERSION}"]


def install_core(target: Path, *, force: bool = False) -> list[Path]:
    """Write into ``target``, which holds the package, and return the files' paths
    within it. ``force`` compiles even if nothing has changed."""
    _remove_core(target)
    reason = reason_to_skip()
    if reason is None:
        try:
            return _install_libraries(target, force=force)
        except BuildFailed as error:
            reason = error.reason
        except OSError as error:
            reason = reasons.failed("the build", str(error))
        _remove_core(target)
    if _wanted_core() == "compiled":
        sys.exit(str(reason))
    print(reason, file=sys.stderr)
    (target / REASON_FILE).parent.mkdir(parents=True, exist_ok=True)
    (target / REASON_FILE).write_text(f"{reason}\n", encoding="utf-8")
    return [REASON_FILE]


def _install_libraries(target: Path, *, force: bool) -> list[Path]:
    with cache.locked():
        if force or not cache.is_current():
            print("compiling felixresp's core, which takes minutes", file=sys.stderr)
            with cache.rebuilding():
                compile_core(cache.WORK, cache.LIBRARIES)
        files = [path.relative_to(cache.LIBRARIES) for path in cache.libraries()]
        for file in files:
            (target / file).parent.mkdir(parents=True, exist_ok=True)
            # With a new mtime: the tests refuse a library older than its source.
            shutil.copy(cache.LIBRARIES / file, target / file)
    return files


def _remove_core(target: Path) -> None:
    """Remove what an earlier build left, as Python prefers a library to its source."""
    suffix = sysconfig.get_config_var("EXT_SUFFIX")
    for library in list(target.glob(f"felixresp/**/*{suffix}")):
        library.unlink()
    (target / f"{toolchain.CORE_LIBRARY}{suffix}").unlink(missing_ok=True)
    (target / REASON_FILE).unlink(missing_ok=True)


def _wanted_core() -> str:
    """Return FELIX_CORE. A typo ends the build, as it would cost minutes unnoticed."""
    wanted = os.environ.get("FELIX_CORE", "").lower()
    if wanted not in ("", "python", "compiled"):
        sys.exit(f"FELIX_CORE is {wanted!r}: set it to python or compiled, or unset it")
    return wanted
