"""What setuptools packs, when it is called as pip calls it."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path
from zipfile import ZipFile

import pytest

from tests.core_build.checkout import LIBRARIES
from tests.core_build.test_publish import ADDRESS, set_address
from tests.support.repository import ROOT

PACKAGING = "MANIFEST.in", "pyproject.toml", "setup.cfg", "setup.py"


def pack(kind: str, source: str = ".") -> Path:
    shutil.rmtree("dist", ignore_errors=True)
    folder = Path("dist").absolute()
    code = f"from core_build import backend; backend.build_{kind}({str(folder)!r})"
    subprocess.run([sys.executable, "-c", code], cwd=source, check=True, timeout=120)
    (package,) = folder.iterdir()
    return package


def names_in_wheel(source: str = ".") -> list[str]:
    with ZipFile(pack("wheel", source)) as wheel:
        return [Path(name).name for name in wheel.namelist()]


@pytest.fixture
def project(checkout):
    for name in (*PACKAGING, "LICENSE"):
        shutil.copy(ROOT / name, name)
    shutil.copytree(ROOT / "core_build", "core_build")
    return checkout


@pytest.mark.slow
def test_a_wheel_has_nothing_from_the_build_before(project):
    project.write("tools/cc_hook", "exit 1")
    assert {"cold.py", "no_core.txt"} <= set(names_in_wheel())
    project.write("tools/cc_hook", "")
    Path("felixresp/cold.py").unlink()

    names = names_in_wheel()

    libraries = [name.split(".")[0] for name in names if name.endswith(".so")]
    assert sorted(libraries) == LIBRARIES
    assert not {"cold.py", "no_core.txt", "backend.py"} & set(names)


@pytest.mark.slow
@pytest.mark.usefixtures("project")
def test_an_sdist_gives_a_plain_wheel_for_any_platform(monkeypatch):
    monkeypatch.setenv("FELIX_CORE", "python")
    subprocess.run(["tar", "-xf", pack("sdist")], check=True)

    assert "no_core.txt" in names_in_wheel("felixresp-1")
    assert Path("dist/felixresp-1-py3-none-any.whl").exists()


@pytest.mark.slow
@pytest.mark.usefixtures("project")
def test_the_metadata_has_the_page_for_an_index_and_its_links(monkeypatch):
    monkeypatch.setenv("FELIX_CORE", "python")
    set_address(ADDRESS)

    with ZipFile(pack("wheel")) as wheel:
        metadata = wheel.read("felixresp-1.dist-info/METADATA").decode()

    assert "pip install 'felixresp[tasks,web]'" in metadata
    assert f"Project-URL: Source, {ADDRESS}\n" in metadata
    assert f"[Tutorial]({ADDRESS}/blob/HEAD/docs/tutorial.md)" in metadata
    assert not re.search(r"^!", metadata, re.MULTILINE)
    assert re.findall(r"\]\((?!https?:)", metadata) == []
