"""The command reference has every command that Redis lacks, and every reply field."""

from __future__ import annotations

import re

import pytest

from felixresp.commands.table import COMMANDS
from felixresp.config import SETTINGS
from tests.docs.sessions import sessions
from tests.support.repository import DOCS

PAGES = sorted(DOCS.glob("reference/commands/*.md"))
TEXT = "\n".join(page.read_text() for page in PAGES)
OWN = [
    command.name.decode().replace("|", " ").upper()
    for outer in COMMANDS.values()
    for command in outer.subcommands.values() or [outer]
    if command.row.since.startswith("0.") and not command.name.endswith(b"|help")
]
NAMES = re.compile(r'# "([a-z-]+)" =>|^([a-z_]+):\d+$', re.MULTILINE)


@pytest.mark.parametrize("command", OWN)
def test_a_command_that_redis_lacks_has_its_syntax(command: str) -> None:
    assert re.search(rf"^{command}( [A-Z]+)? (key|<|\[)", TEXT, re.MULTILINE)


@pytest.mark.parametrize("command", [*OWN, "INFO groups"])
def test_every_field_of_its_replies_is_explained(command: str) -> None:
    shown = [
        "\n".join(step.shown)
        for session in sessions(TEXT)
        for step in session.steps
        if step.command.startswith(command)
    ]
    fields = {field or counter for field, counter in NAMES.findall("\n".join(shown))}
    rows = "\n".join(re.findall(r"^\|.*$", TEXT, re.MULTILINE))
    explained = set(re.findall(r"`([a-z_-]+)`", rows))

    assert shown
    assert {name for name in fields if f"group-{name}" not in SETTINGS} <= explained
