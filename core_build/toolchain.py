"""The tools that build the core, and their options.

CC, CFLAGS, CPPFLAGS, LDFLAGS and LDSHARED mean what they mean to setuptools.
"""

from __future__ import annotations

import os
import shlex
import shutil
import sys
import sysconfig
from importlib import metadata
from pathlib import Path

MYPY_VERSION = "2.5.0"  # It is raised on purpose, here and in tox.ini.
MODULE_LIST = Path("felixresp/compiled.txt")
CORE_LIBRARY = "felixresp__mypyc"  # Each module has a small library that loads this.
# Call functions directly, not through the PLT. Debug information would take a quarter
# of the build time, and warnings in generated code are of no use.
_OPTIONS = ["-fvisibility=hidden", "-fno-plt", "-g0", "-w"]
# These passes take a fifth of gcc's time, and find next to nothing in generated code.
_SKIPPED_PASSES = [
    "-fno-tree-pta",
    "-fno-tree-dse",
    "-fno-dse",
    "-fno-tree-dominator-opts",
]
# The tools read these themselves.
_TOOL_VARIABLES = (
    "C_INCLUDE_PATH",
    "COMPILER_PATH",
    "CPATH",
    "GCC_EXEC_PREFIX",
    "LD_RUN_PATH",
    "LIBRARY_PATH",
    "MYPYPATH",
)


def profile_step() -> str:
    """Return the step of profile-guided optimisation that is running, if any."""
    step = os.environ.get("FELIX_PROFILE", "")
    if step not in ("", "make", "use"):
        sys.exit("FELIX_PROFILE must be make or use")
    return step


def python_header() -> Path:
    return Path(sysconfig.get_path("include"), "Python.h")


def compiler() -> list[str]:
    return _from_user("CC") or _from_python("CC") or ["gcc"]


def compile_command() -> list[str]:
    flags = _from_user("CFLAGS") or _from_python("CFLAGS")
    return [*compiler(), *flags, *_from_user("CPPFLAGS"), *_from_python("CCSHARED")]


def python_includes() -> list[str]:
    return [f"-I{sysconfig.get_path(name)}" for name in ("include", "platinclude")]


def link_command() -> list[str]:
    command = _from_user("LDSHARED")
    if not command:
        command = _from_python("LDSHARED")
        default = _from_python("CC")
        if command[: len(default)] == default:
            command = compiler() + command[len(default) :]
    for name in ("LDFLAGS", "CFLAGS", "CPPFLAGS"):
        command += _from_user(name)
    return command


def options(jobs: int) -> list[str]:
    """Return the last options of each command, which override those before them."""
    # Both steps with a profile must use the same optimisation level.
    if profile_step() == "make":
        return [*_OPTIONS, "-O2", "-fprofile-generate", "-fprofile-update=atomic"]
    if profile_step() == "use":
        profile = ["-fprofile-use", "-fprofile-correction"]
        return [*_OPTIONS, "-O2", f"-flto={jobs}", *profile]
    if "gcc" in compiler()[0]:
        return _OPTIONS + _SKIPPED_PASSES
    return _OPTIONS


def identity() -> str:
    """Describe all that decides the libraries besides the sources. It runs no tool."""
    python = sys.version, sysconfig.get_config_var("EXT_SUFFIX"), python_includes()
    commands = compile_command(), link_command(), profile_step()
    variables = [os.environ.get(name) for name in _TOOL_VARIABLES]
    programs = []
    for word in compiler():  # There are two in "ccache gcc".
        if path := shutil.which(word):
            status = os.stat(path)
            programs.append((os.path.realpath(path), status.st_size, status.st_mtime))
    return repr((python, commands, variables, programs, _mypy_version()))


def _mypy_version() -> str:
    """Return the version that would compile: without build isolation it may be any."""
    try:
        return metadata.version("mypy")
    except metadata.PackageNotFoundError:
        return MYPY_VERSION


def _from_user(name: str) -> list[str]:
    return shlex.split(os.environ.get(name, ""))


def _from_python(name: str) -> list[str]:
    return shlex.split(sysconfig.get_config_var(name) or "")
