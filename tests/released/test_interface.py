"""What a program, a script or a person calls by name is there in every release."""

from __future__ import annotations

import subprocess
import sys
from configparser import ConfigParser
from pathlib import Path

import pytest

import felixresp
from felixresp.commands.table import COMMANDS
from tests.released.interface import interface
from tests.released.versions import numbers

RELEASED = sorted(
    Path(__file__).parent.glob("*/interface.txt"),
    key=lambda path: numbers(path.parent.name),
)
SETUP = Path(__file__).parents[2] / "setup.cfg"


def version_told_by(*arguments: str) -> str:
    command = [sys.executable, *arguments, "--version"]
    return subprocess.run(command, capture_output=True, check=True, text=True).stdout


@pytest.mark.slow
def test_nothing_that_was_released_is_missing(tmp_path: Path) -> None:
    released = {line for path in RELEASED for line in path.read_text().splitlines()}
    missing = sorted(released - interface(tmp_path))

    assert released
    assert not missing, "\n".join(["missing:", *missing])


def test_an_own_command_names_the_first_release_that_had_it() -> None:
    first = {
        line.split()[1].encode(): path.parent.name
        for path in reversed(RELEASED)
        for line in path.read_text().splitlines()
        if line.startswith("command ")
    }
    rows = [
        c.row for top in COMMANDS.values() for c in (top, *top.subcommands.values())
    ]
    own = {row.name: row.since for row in rows if row.since.startswith("0.")}

    assert b"xcron" in own
    assert own == {name: first.get(name, felixresp.__version__) for name in own}


@pytest.mark.slow
def test_the_module_tells_its_version() -> None:
    assert isinstance(felixresp.__version__, str)
    assert version_told_by("-m", "felixresp").split()[:2] == [
        "felixresp",
        f"{felixresp.__version__},",
    ]


@pytest.mark.slow
def test_the_console_script_starts_the_same_program() -> None:
    """Called as an installed script calls it, so nothing needs to be installed."""
    setup = ConfigParser()
    setup.read(SETUP)
    scripts = setup["options.entry_points"]["console_scripts"].split("\n")
    (target,) = (x.split(" = ")[1] for x in scripts if x.startswith("felixresp = "))
    module, function = target.split(":")
    script = f"import sys; from {module} import {function}; sys.exit({function}())"

    assert version_told_by("-c", script) == version_told_by("-m", "felixresp")
