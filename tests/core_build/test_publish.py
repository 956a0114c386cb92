"""What the command that publishes refuses, and what it passes to twine.

No test builds or uploads anything. CI's step `package` builds and checks for real.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path
from zipfile import ZipFile

import pytest

from core_build import index_page, publish, release_files
from tests.support.needs import needs
from tests.support.repository import ROOT

ADDRESS = "https://git.example/team/felixresp"
PLAIN = "felixresp-1.0-py3-none-any.whl"
COMPILED = "felixresp-1.0-cp315-cp315-manylinux_2_34_x86_64.whl"
SOURCES = {"felixresp/app.py": "1", "felixresp-1.0.dist-info/METADATA": "1"}
CORE = {"felixresp__mypyc.cpython-315.so": "", "felixresp/app.cpython-315.so": ""}


@pytest.fixture(autouse=True)
def _in_a_release(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("TWINE_REPOSITORY_URL", raising=False)
    shutil.copy(ROOT / "setup.cfg", ".")
    set_address(ADDRESS)
    Path("CHANGELOG.md").write_text("# Changelog\n\n## 1.0\n")
    Path(".gitignore").write_text("dist\n")
    Path("dist").mkdir()


def set_address(address: str) -> None:
    setup = Path("setup.cfg")
    setup.write_text(re.sub("(?m)^url =.*", f"url = {address}", setup.read_text()))


def commit() -> None:
    git = "git", "-c", "user.name=a", "-c", "user.email=a@a.example"
    for words in ("init -q", "add .", "commit -q --no-gpg-sign -m Release"):
        subprocess.run([*git, *words.split()], check=True, timeout=60)


def write_wheel(name: str, files: dict[str, str]) -> Path:
    with ZipFile(Path("dist", name), "w") as wheel:
        for file, text in files.items():
            wheel.writestr(file, text)
    return Path("dist", name)


@pytest.fixture
def twine_calls(tmp_path, monkeypatch):
    """Fakes the build, the demo and twine. Gives a function that lists the calls."""

    def build():
        sdist = Path("dist/felixresp-1.0.tar.gz")
        sdist.touch()
        return sdist, write_wheel(PLAIN, SOURCES | {"felixresp/no_core.txt": ""})

    calls = tmp_path / ".twine-calls"
    monkeypatch.setattr(release_files, "build", build)
    monkeypatch.setattr(release_files, "run_demo", lambda *_: None)
    monkeypatch.setattr(publish, "_TWINE", ("sh", "-c", f'echo "$@" >> {calls}', "sh"))
    return lambda: calls.read_text().splitlines() if calls.exists() else []


def test_without_its_argument_it_only_checks(twine_calls):
    set_address("")

    assert publish.main([]) == 0

    assert twine_calls() == [f"check --strict dist/{PLAIN} dist/felixresp-1.0.tar.gz"]


@needs("git")
def test_a_release_is_uploaded_with_its_compiled_wheels_first(twine_calls):
    write_wheel(COMPILED, SOURCES | CORE)
    commit()

    assert publish.main(["upload"]) == 0

    files = f"dist/{COMPILED} dist/{PLAIN} dist/felixresp-1.0.tar.gz"
    assert twine_calls() == [
        f"check --strict {files}",
        f"upload --skip-existing {files}",
    ]


@pytest.mark.parametrize(
    "address", ["", "git@git.example:team/f.git", "https://me:secret@git.example/f"]
)
def test_no_upload_starts_without_a_public_address(address, twine_calls):
    set_address(address)

    with pytest.raises(SystemExit, match=r"Set it in setup\.cfg"):
        publish.main(["upload"])

    assert twine_calls() == []
    assert list(Path("dist").iterdir()) == []


@needs("git")
@pytest.mark.parametrize(
    ("heading", "reason"),
    [("2.0 (unreleased)", "is unreleased"), ("2.0", "not committed")],
)
def test_only_another_index_takes_what_is_no_release(
    heading, reason, twine_calls, monkeypatch
):
    commit()
    Path("CHANGELOG.md").write_text(f"# Changelog\n\n## {heading}\n")

    with pytest.raises(SystemExit, match=reason):
        publish.main(["upload"])
    assert twine_calls() == []

    monkeypatch.setenv("TWINE_REPOSITORY_URL", "https://index.example/")
    assert publish.main(["upload"]) == 0
    assert twine_calls()[-1].startswith("upload dist/")


@pytest.mark.parametrize(
    ("name", "files", "reason"),
    [
        (COMPILED.replace("1.0", "1.0.1"), SOURCES | CORE, "no wheel of this version"),
        ("felixresp-0.9.tar.gz", {}, "no wheel of this version"),
        (COMPILED.replace("manylinux_2_34", "linux"), SOURCES | CORE, "platform tag"),
        (COMPILED, SOURCES, "no compiled core"),
        (COMPILED, SOURCES | CORE | {"felixresp/app.py": "2"}, "app.py differs"),
        (COMPILED, SOURCES | CORE | {"felixresp/old.py": ""}, "old.py differs"),
        (COMPILED, CORE | {"felixresp/app.py": "1"}, "METADATA differs"),
    ],
)
def test_a_file_of_another_build_is_refused(name, files, reason, twine_calls):
    write_wheel(name, files)

    with pytest.raises(SystemExit, match=f"dist/{name} .*{reason}"):
        publish.main([])

    assert twine_calls() == []


def test_a_wheel_for_another_processor_is_not_run():
    assert release_files.python_for(Path(COMPILED.replace("x86_64", "other"))) is None


def test_the_pages_links_lead_to_files_of_the_repository():
    set_address(f"{ADDRESS}.git")

    links = re.findall(r"\]\((.+?)\)", index_page.description())
    urls = index_page.project_urls()

    assert urls.pop("Source") == ADDRESS
    assert len(links) > 1
    for link in (*links, *urls.values()):
        assert link.startswith(f"{ADDRESS}/blob/HEAD/")
        assert (ROOT / link.partition("/HEAD/")[2]).is_file()


def test_without_an_address_the_page_has_no_link_that_leads_nowhere():
    set_address("")

    page = index_page.description()

    assert "pip install 'felixresp[tasks,web]'" in page
    assert "Tutorial: `docs/tutorial.md`" in page
    assert "](" not in page
    assert index_page.project_urls() == {}
