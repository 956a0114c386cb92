"""The conformance cases show every option and error text that they owe.

No server runs here: the cases name the errors, and the conformance run checks
them against the authority.
"""

from __future__ import annotations

import fnmatch
import re
import tomllib
from collections.abc import Container
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from conformance import divergences, script
from conformance.divergences import GOLDEN, Divergence
from conformance.script import Action, Step
from felixresp.commands import table
from tests.support.repository import DOCS

REQUIRED: dict[str, Any] = tomllib.loads(
    (Path(script.__file__).parent / "required.toml").read_text()
)
CASES = script.load()
SENT = Action.COMMAND, Action.BLOCKS


@cache
def steps_by_first_word() -> dict[str, list[Step]]:
    found: dict[str, list[Step]] = {}
    for case in CASES:
        for step in case.steps:
            found.setdefault("".join(step.words[:1]).lower(), []).append(step)
    return found


def steps_of(command: str, actions: Container[Action]) -> list[Step]:
    name = command.lower().split()
    return [
        step
        for step in steps_by_first_word().get(name[0], ())
        if step.action in actions
        and [word.lower() for word in step.words[: len(name)]] == name
    ]


def shows(option: str, words: list[str]) -> bool:
    """Whether the words of an option stand together among a command's arguments."""
    wanted = option.lower().split()
    given = [word.lower() for word in words]
    return any(
        all(
            w in ("_", g)
            for w, g in zip(wanted, given[at : at + len(wanted)], strict=True)
        )
        for at in range(len(given) - len(wanted) + 1)
    )


def test_every_command_and_option_has_a_case() -> None:
    missing = []
    for command, options in REQUIRED["options"].items():
        given = [step.words[len(command.split()) :] for step in steps_of(command, SENT)]
        assert given, command
        missing += [
            (command, option)
            for option in options
            if not any(shows(option, words) for words in given)
        ]

    assert missing == []


def test_every_error_text_of_a_command_has_a_case() -> None:
    missing = []
    for command in REQUIRED["errors"].keys() - {"any"}:
        steps = steps_of(command, tuple(Action))
        shown = {e[1:] for step in steps for e in (step.error, step.own_error) if e}
        missing += [
            (command, text)
            for text in REQUIRED["errors"][command]
            if not fnmatch.filter(shown, _glob(text))
        ]

    assert missing == []


def test_errors_of_waiting_clients_and_raw_bytes_have_a_case() -> None:
    shown = {
        step.error[1:]
        for case in CASES
        for step in case.steps
        if step.error and step.action in (Action.GETS, Action.RAW)
    }

    texts = REQUIRED["errors"]["any"]["texts"]
    assert [text for text in texts if not fnmatch.filter(shown, _glob(text))] == []


@pytest.mark.parametrize(
    "divergence",
    divergences.load(),
    ids=lambda d: f"{d.case.pattern} {d.command.pattern}",
)
def test_a_divergence_has_a_reason_and_names_what_exists(
    divergence: Divergence,
) -> None:
    assert len(divergence.reason.split()) > 3
    if divergence.against == (GOLDEN,):
        return

    assert any(
        divergence.case.fullmatch(case.name)
        and divergence.command.fullmatch(step.label)
        for case in CASES
        for step in case.steps
    )


def test_every_command_of_the_table_has_a_case() -> None:
    names = [name.decode() for name in table.COMMANDS]

    assert [name for name in names if not steps_of(name, SENT)] == []


def test_a_collections_command_is_in_the_manual_and_its_options_are_required() -> None:
    page = (DOCS / "reference/commands/collections.md").read_text()
    for name, command in table.COMMANDS.items():
        if {"hash", "list", "set", "sortedset"} & set(command.categories):
            options = set(re.findall(r"\b[A-Z]{2,}\b", command.row.grammar))
            assert options <= set(REQUIRED["options"][name.decode().upper()]), name
            assert f"`{name.decode().upper()}`" in page


def _glob(text: str) -> str:
    """The required text as a pattern in which only ``*`` is special."""
    return text.replace("[", "[[]").replace("?", "[?]")
