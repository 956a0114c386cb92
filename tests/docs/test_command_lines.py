"""felixresp accepts the commands of the guides, even those that no test can run."""

from __future__ import annotations

import re

import pytest

from tests.docs.support.commands import lines, parse
from tests.docs.support.pages import DOCUMENTS, Page

# Not those that only print and exit, or that read a file of the reader's.
_COMMAND = re.compile(
    r"(?:^|^until |&& |/bin/)"
    r"(felixresp (?!--version|--help|\S+\.conf)(?:'.*?'|[^|;&>])+)"
)
COMMANDS = {
    command.strip(): path.stem
    for path in DOCUMENTS
    if "reference" not in path.parts[-3:]  # Its commands have placeholders.
    for block in Page(path).all_blocks
    if block.language in ("sh", "ini")
    for line in lines(block.code)
    for command in _COMMAND.findall(line)
}


@pytest.mark.parametrize("page", sorted(set(COMMANDS.values())))
def test_felixresp_accepts_the_commands(page):
    for command, found_on in COMMANDS.items():
        if found_on == page:
            parse(command)


@pytest.mark.parametrize("command", ["felixresp --prot 1", "felixresp queues --wach"])
def test_a_wrong_command_fails(command):
    with pytest.raises(SystemExit):
        parse(*_COMMAND.findall(f"until {command}; do sleep 1; done"))
