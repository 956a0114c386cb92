"""``felixresp completion``, as bash uses it, and what --help lists."""

from __future__ import annotations

import subprocess
import sys

import pytest

from felixresp.cli import completion
from felixresp.cli.subcommands import SUBCOMMANDS
from felixresp.config import SETTINGS
from tests.support import fork_server
from tests.support.extras import advice_for
from tests.support.needs import require

pytestmark = pytest.mark.slow(everywhere=True)

# What bash sets when somebody presses the tab key behind the last word.
COMPLETE = """
COMP_WORDS=("$@") COMP_CWORD=$(($# - 1))
_shtab_felixresp felixresp "${@: -1}" "${@: -2:1}"
printf '%s\\n' "${COMPREPLY[@]}"
"""


@pytest.fixture(scope="module")
def script() -> str:
    done = fork_server.run("completion", "bash")
    done.check_returncode()
    return done.stdout


@pytest.mark.parametrize(
    ("typed", "offered"),
    [
        (["de"], ["dead"]),
        ([""], sorted(SUBCOMMANDS)),
        (["--group-max-att"], ["--group-max-attempts"]),
        (["dead", ""], ["list", "show", "redrive", "discard"]),
        (["dead", "redrive", "--re"], ["--reason", "--reason-contains", "--reason-is"]),
        (["queues", "--sort", "ru"], ["running"]),
        (["completion", ""], ["bash", "zsh", "fish"]),
    ],
)
def test_bash_completes_commands_and_flags(
    script: str, typed: list[str], offered: list[str]
) -> None:
    require("bash")
    words = ["bash", "-c", script + COMPLETE, "bash", "felixresp", *typed]

    said = subprocess.run(words, capture_output=True, text=True, check=True)

    assert sorted(said.stdout.split()) == sorted(offered)


def test_without_the_library_it_says_what_to_install(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setitem(sys.modules, "shtab", None)

    assert completion.run(["zsh"]) == 1

    assert capsys.readouterr().err == (
        f"felixresp: this needs shtab: {advice_for('tools')}\n"
    )


def test_help_completion_and_program_know_the_same_commands() -> None:
    whole = completion.whole_parser()

    (commands,) = (set(one.choices) for one in whole._actions if one.choices)
    assert commands == set(SUBCOMMANDS)
    assert all(f"--{name}" in whole.format_help() for name in SETTINGS)
    assert all(f"\n  {name} " in whole.format_help() for name in SUBCOMMANDS)
