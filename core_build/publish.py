"""Build and check a release. With the argument "upload", then publish it.

``tox -e publish`` runs this in the checkout's root.
"""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from core_build import index_page, release_files
from core_build.release_files import run

_PUBLIC_ADDRESS = re.compile(r"https://[\w.-]+(:\d+)?(/[\w.~-]+)+")
_TWINE = sys.executable, "-m", "twine"


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser("tox -e publish --", description=__doc__)
    parser.add_argument("upload", nargs="?", choices=["upload"])
    uploads = parser.parse_args(argv).upload

    if uploads:
        _require_address()
        if _is_for_pypi():
            _require_release()

    files = _build_and_check()
    if not uploads:
        print("Nothing was uploaded. To publish these files: tox -e publish -- upload")
        return 0
    return _upload(files)


def _require_address() -> None:
    if not _PUBLIC_ADDRESS.fullmatch(index_page.repository()):
        sys.exit(
            "Nothing was uploaded: the package's page needs the repository's public"
            " address. Set it in setup.cfg, as in url = https://github.com/OWNER/felixresp"
        )


def _is_for_pypi() -> bool:
    """Whether the upload may go to PyPI. Only TWINE_REPOSITORY_URL can rule that out,
    since a name in TWINE_REPOSITORY may stand for PyPI too."""
    address = os.environ.get("TWINE_REPOSITORY_URL")
    return not address or "//upload.pypi.org" in address


def _require_release() -> None:
    """PyPI never replaces a file, so a wrong upload would use up the version."""
    if re.search(r"(?m)^## .*\(unreleased\)", Path("CHANGELOG.md").read_text("utf-8")):
        sys.exit(
            "Nothing was uploaded: CHANGELOG.md says that this version is unreleased."
            " Follow the steps under Release in CONTRIBUTING.md"
        )
    if run("git", "status", "--porcelain"):
        sys.exit(
            "Nothing was uploaded: the checkout has changes that are not committed."
            " Publish from a fresh clone of the release's commit"
        )


def _build_and_check() -> list[Path]:
    """Return the files in the order of their upload. The compiled wheels come first, or
    a server that installs meanwhile would get plain Python."""
    print("Building the sdist and the plain wheel", flush=True)
    sdist, plain_wheel = release_files.build()
    compiled_wheels = release_files.compiled_wheels(sdist, plain_wheel)

    files = [*compiled_wheels, plain_wheel, sdist]
    run(*_TWINE, "check", "--strict", *files)
    print(f"{sdist}: checked", flush=True)

    release_files.run_demo(plain_wheel, sys.executable, "plain Python")
    print(f"{plain_wheel}: checked, and its demo runs", flush=True)

    for wheel in compiled_wheels:
        if python := release_files.python_for(wheel):
            release_files.run_demo(wheel, python, "compiled core")
            print(f"{wheel}: checked, and its demo runs", flush=True)
        else:
            print(f"{wheel}: checked, but no Python here can run it", flush=True)
    if not compiled_wheels:
        print("dist/ has no compiled wheel: all systems get plain Python", flush=True)
    return files


def _upload(files: Sequence[Path]) -> int:
    # With this flag, a second run completes an interrupted one.
    # twine refuses the flag for other indexes.
    flags = ["--skip-existing"] if _is_for_pypi() else []
    return subprocess.run([*_TWINE, "upload", *flags, *files], check=False).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
