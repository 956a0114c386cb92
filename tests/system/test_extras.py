"""The advice for a missing extra adds to an installed felixresp, and fetches none."""

from __future__ import annotations

import os
import shlex
import site
import subprocess
import sys
import venv
from pathlib import Path
from zipfile import ZipFile

import pytest

from felixresp.system.extras import install_command, install_hint
from tests.support.repository import ROOT

_PRINT_HINT = "from felixresp.system.extras import *; print(install_hint('web'))"
_TIMEOUT_S = 120


def write_wheel(folder: Path, name: str, version: str, *, needs: str = "") -> Path:
    """A package without code. `needs` is a package that its extra `web` requires."""
    folder.mkdir(exist_ok=True)
    path = folder / f"{name}-{version}-py3-none-any.whl"
    requirement = f"Requires-Dist: {needs}; extra == 'web'\n" if needs else ""
    files = {
        "METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
        f"Provides-Extra: web\n{requirement}",
        "WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        "RECORD": "",
    }
    with ZipFile(path, "w") as wheel:
        for file, text in files.items():
            wheel.writestr(f"{name}-{version}.dist-info/{file}", text)
    return path


class Environment:
    """A virtual environment that runs the checkout's sources."""

    def __init__(self, folder: Path, *, with_pip: bool = False) -> None:
        venv.create(folder, symlinks=True, with_pip=with_pip)
        self.python = str(folder / "bin" / "python")
        (self.packages,) = folder.glob("lib/python*/site-packages")

    def hint(self, *paths: Path) -> str:
        env = {"PYTHONPATH": os.pathsep.join(map(str, [ROOT, *paths]))}
        command = self.python, "-c", _PRINT_HINT
        printed = subprocess.check_output(command, env=env, timeout=_TIMEOUT_S)
        return printed.decode().strip()


def unpack_felixresp(folder: Path) -> None:
    with ZipFile(write_wheel(folder, "felixresp", "1", needs="needed")) as wheel:
        wheel.extractall(folder)


@pytest.mark.slow
def test_the_advice_adds_the_extra_and_keeps_felixresp(tmp_path):
    environment = Environment(tmp_path / "my programs", with_pip=True)
    unpack_felixresp(environment.packages)
    index = tmp_path / "index"
    env = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(index)}

    def installed_after_the_advice() -> set[str]:
        hint = environment.hint()
        subprocess.run(hint, shell=True, env=env, check=False, timeout=_TIMEOUT_S)
        return {path.stem for path in environment.packages.glob("[fn]*.dist-info")}

    # Somebody else's felixresp would solve the conflict, as it needs nothing.
    write_wheel(index, "felixresp", "2")
    assert installed_after_the_advice() == {"felixresp-1"}

    write_wheel(index, "needed", "1")
    assert installed_after_the_advice() == {"felixresp-1", "needed-1"}


def test_where_pip_would_not_find_felixresp_the_advice_is_for_a_checkout(tmp_path):
    environment = Environment(tmp_path / "venv")
    unpack_felixresp(tmp_path / "vendored")

    hint = environment.hint(tmp_path / "vendored")

    python = shlex.quote(environment.python)
    assert hint == f"{python} -m pip install '.[web]' in felixresp's checkout"


def test_the_users_own_felixresp_hides_that_of_the_system(tmp_path, monkeypatch):
    system, user = tmp_path / "system", tmp_path / "user"
    for folder, version in ((system, "1"), (user, "2")):
        with ZipFile(write_wheel(folder, "felixresp", version)) as wheel:
            wheel.extractall(folder)
    monkeypatch.setattr(site, "getsitepackages", lambda: [str(system)])
    monkeypatch.setattr(site, "getusersitepackages", lambda: str(user))
    monkeypatch.setattr(sys, "path", [str(user), str(system), *sys.path])

    assert install_hint("web").endswith(" 'felixresp[web]==2'")


def test_an_environment_of_uv_has_no_pip(tmp_path):
    environment = Environment(tmp_path / "venv")
    unpack_felixresp(environment.packages)
    with (tmp_path / "venv" / "pyvenv.cfg").open("a") as settings:
        settings.write("uv = 1.0\n")

    words = shlex.split(environment.hint())

    assert words == [
        "uv",
        "pip",
        "install",
        "--python",
        environment.python,
        "felixresp[web]==1",
    ]


def test_windows_gets_double_quotes(monkeypatch):
    monkeypatch.setattr(sys, "executable", r"C:\My Python\python.exe")
    monkeypatch.setattr("felixresp.system.extras._is_environment_of_uv", lambda: False)

    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", "win32")
        command = install_command("felixresp[web]")

    assert command == r'"C:\My Python\python.exe" -m pip install "felixresp[web]"'
