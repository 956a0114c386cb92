"""What to tell a user who lacks an optional dependency."""

from __future__ import annotations

import shlex
import sys
from importlib.util import find_spec
from pathlib import Path

from felixresp.system.interpreter import site_packages


def install_hint(extra: str) -> str:
    """Return the command that adds the extra to the running Python."""
    # pip keeps an installed felixresp, with its compiled core, and adds what it lacks.
    # Without the version, pip would solve a conflict by fetching another felixresp.
    if version := _installed_version():
        return install_command(f"felixresp[{extra}]=={version}")

    # With no felixresp installed, pip would fetch the name from PyPI: we do not own it.
    return f"{install_command(f'.[{extra}]')} in felixresp's checkout"


def install_command(requirement: str) -> str:
    """Return the shell command that installs into the running Python."""
    python = _quoted(sys.executable)
    if not find_spec("pip") and _is_environment_of_uv():
        return f"uv pip install --python {python} {_quoted(requirement)}"
    return f"{python} -m pip install {_quoted(requirement)}"


def _installed_version() -> str | None:
    """Return the version of felixresp that pip would find. Only site-packages counts:
    ``sys.path`` may also have a checkout, or a folder that this program has added."""
    for folder in site_packages():
        for metadata in Path(folder).glob("felixresp-*.dist-info/METADATA"):
            return metadata.parent.stem.removeprefix("felixresp-")
    return None


def _is_environment_of_uv() -> bool:
    try:
        return b"\nuv = " in Path(sys.prefix, "pyvenv.cfg").read_bytes()
    except OSError:
        return False


def _quoted(word: str) -> str:
    if sys.platform == "win32":  # cmd.exe knows no single quotes.
        return f'"{word}"' if " " in word or "[" in word else word
    return shlex.quote(word)
