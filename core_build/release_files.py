"""Build the files of a release into dist/, and check all that is there."""

from __future__ import annotations

import os
import platform
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from zipfile import BadZipFile, ZipFile

from core_build.install import PLAIN_WHEEL_VARIABLE, REASON_FILE
from core_build.toolchain import CORE_LIBRARY

DIST = Path("dist")
_TIMEOUT_S = 1800


def build() -> tuple[Path, Path]:
    """Return the sdist, and the plain wheel that was built from it."""
    DIST.mkdir(exist_ok=True)
    with TemporaryDirectory() as folder:
        plain = os.environ | {"FELIX_CORE": "python", PLAIN_WHEEL_VARIABLE: "1"}
        run(sys.executable, "-m", "build", "--quiet", "--outdir", folder, env=plain)

        (sdist,) = Path(folder).glob("*.tar.gz")
        (wheel,) = Path(folder).glob("*.whl")
        return Path(shutil.copy(sdist, DIST)), Path(shutil.copy(wheel, DIST))


def compiled_wheels(sdist: Path, plain_wheel: Path) -> list[Path]:
    """Return the other files of dist/. Exits unless each belongs to this release."""
    others = sorted(set(DIST.iterdir()) - {sdist, plain_wheel})
    for file in others:
        if mistake := _mistake_in(file, plain_wheel):
            sys.exit(
                f"{file} {mistake}: delete it, and run tox -e wheel for a new wheel"
            )
    return others


def _mistake_in(file: Path, plain_wheel: Path) -> str:
    name_and_version = plain_wheel.name.removesuffix("py3-none-any.whl")
    if file.suffix != ".whl" or not file.name.startswith(name_and_version):
        return "is no wheel of this version"
    if "manylinux" not in file.name and "musllinux" not in file.name:
        return "has no platform tag that PyPI accepts"

    try:
        contents = _contents(file)
    except BadZipFile:
        return "is damaged"
    if not any(name.startswith(CORE_LIBRARY) for name in contents):
        return "has no compiled core"

    # The commits between two releases share a version, so only the contents can tell.
    ours, theirs = _sources(_contents(plain_wheel)), _sources(contents)
    for name in sorted(ours.keys() | theirs.keys()):
        if ours.get(name) != theirs.get(name):
            return f"was built from another state of the checkout ({name} differs)"
    return ""


def _contents(wheel: Path) -> dict[str, bytes]:
    with ZipFile(wheel) as archive:
        return {name: archive.read(name) for name in archive.namelist()}


def _sources(contents: dict[str, bytes]) -> dict[str, bytes]:
    """Select what all wheels of a release have in common."""
    return {
        name: data
        for name, data in contents.items()
        if name.startswith("felixresp/")
        or name.endswith(("/METADATA", "/entry_points.txt"))
        if not name.endswith(("/", ".so", REASON_FILE.name))
    }


def python_for(wheel: Path) -> str | None:
    """Return the Python of this machine that can install a compiled wheel, if any."""
    *_, python_tag, _, platforms = wheel.stem.split("-")
    is_glibc = platform.libc_ver()[0] == "glibc"
    if platform.machine() not in platforms or ("manylinux" in platforms) != is_glibc:
        return None

    python = shutil.which(f"python3.{python_tag.removeprefix('cp3')}")
    if python is None:
        return None

    # pyenv has a command for each version, which fails unless that version is selected.
    probe = subprocess.run(
        [python, "-V"], capture_output=True, check=False, timeout=_TIMEOUT_S
    )
    return None if probe.returncode else python


def run_demo(wheel: Path, python: str, build_name: str) -> None:
    """Install the wheel into a new environment, and run its demo there."""
    with TemporaryDirectory() as folder:
        programs = Path(folder, "venv", "bin")
        run(python, "-m", "venv", programs.parent)
        run(programs / "pip", "install", "--quiet", f"{wheel.absolute()}[tasks,web]")

        version = run(programs / "felixresp", "--version", cwd=folder)
        if build_name not in version:
            sys.exit(f"{wheel} is not {build_name}, but {version.strip()}")
        run(programs / "felixresp", "--demo", cwd=folder)


def run(*command: str | Path, env: dict[str, str] | None = None, cwd: str = ".") -> str:
    """Return what the command prints. If it fails, exit with all of its output."""
    done = subprocess.run(
        command,
        env=env,
        cwd=cwd,
        capture_output=True,
        text=True,
        check=False,
        timeout=_TIMEOUT_S,
    )
    if done.returncode:
        sys.exit(
            f"{done.stdout}{done.stderr}\nThis failed: {' '.join(map(str, command))}"
        )
    return done.stdout
