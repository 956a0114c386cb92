"""What the pages for operators say about the service, the log and INFO."""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from collections.abc import Iterator
from configparser import ConfigParser
from pathlib import Path

import pytest

from felixresp.cli.secret_files import FILE_VARIABLES
from felixresp.config import VARIABLES
from tests.docs.support.commands import parse
from tests.docs.support.shell import Shell
from tests.support.needs import needs
from tests.support.repository import DOCS, ROOT

SERVICE = ROOT / "examples" / "felixresp.service"
LOG = (DOCS / "reference/log-messages.md").read_text()
LINES = [
    line
    for row in re.findall(r"^\| (`.+?) \| (?:info|warning|error) \|", LOG, re.MULTILINE)
    for line in re.findall("`(.+?)`", row)
]
_TELLS = re.compile(
    r"log_line|restart_process|fatal_exit|self\._fatal|_LOG\.\w+|.*notices\.append"
)
_DIFFERS = ".+"
# Of a pattern, in which spaces are escaped. A line with another verb needs a row.
_INSTRUCTION = re.compile(r"[:;]\\ (give|keep|pass|put|raise|run|see|stop|use)\\ ")
_TELLING_LETTERS = 15  # A text with fewer may stand in a line by chance.


def _patterns(node: ast.AST) -> Iterator[str]:
    """Of texts in the sources; what is put into them may be anything."""
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield _DIFFERS.join(map(re.escape, re.split("%[rs]|{[a-z]+}", node.value)))
    elif isinstance(node, ast.JoinedStr):
        yield "".join(
            re.escape(str(part.value)) if isinstance(part, ast.Constant) else _DIFFERS
            for part in node.values
        )


def _sources() -> Iterator[ast.AST]:
    for path in sorted((ROOT / "felixresp").rglob("*.py")):
        yield from ast.walk(ast.parse(path.read_text()))


def _is_info(call: ast.Call) -> bool:
    levels = [ast.unparse(level) for level in call.args[1:]]
    return ast.unparse(call.func) == "log_line" and levels == ["'info'"]


@pytest.mark.slow
def test_the_tables_have_every_warning_and_error_without_an_instruction() -> None:
    logged = [
        pattern
        for node in _sources()
        if isinstance(node, ast.Call) and node.args and not _is_info(node)
        for pattern in _patterns(node.args[0])
        if pattern != _DIFFERS and _TELLS.fullmatch(ast.unparse(node.func))
        if not _INSTRUCTION.search(pattern)
    ]

    assert logged
    assert [x for x in logged if not any(map(re.compile(x).fullmatch, LINES))] == []


@pytest.mark.slow
def test_the_tables_have_no_line_that_the_log_never_has() -> None:
    texts = {text for node in _sources() for text in _patterns(node)}
    searches = [
        re.compile(text).search
        for text in texts
        if len(text.replace(_DIFFERS, "")) > _TELLING_LETTERS
        # Compiling is slow, and a text with another word cannot match.
        and all(word in LOG for word in re.findall("[a-z]+", text))
    ]

    assert LINES
    assert [x for x in LINES if not any(search(x) for search in searches)] == []


@needs("systemd-analyze")
@pytest.mark.slow
def test_systemd_takes_the_service(tmp_path: Path) -> None:
    unit = tmp_path / SERVICE.name
    unit.write_text(re.sub("(?<=ExecStart=)[^ ]+", sys.executable, SERVICE.read_text()))
    command = ["systemd-analyze", "verify", "--man=no", str(unit)]

    said = subprocess.run(command, capture_output=True, check=True, text=True)

    assert SERVICE.name not in said.stderr


def test_the_service_starts_with_flags_that_exist() -> None:
    unit = ConfigParser()
    unit.read(SERVICE)

    settings = parse(unit["Service"]["ExecStart"])

    assert Path(settings.dir).name == unit["Service"]["StateDirectory"]


@pytest.mark.parametrize(
    "file",
    [
        "Dockerfile",
        "compose.yaml",
        "docs/install.md",
        "docs/operate/high-availability.md",
        "docs/operate/security.md",
        "docs/reference/operations/tools.md",
    ],
)
def test_variables_for_containers_and_services_are_settings(file: str) -> None:
    named = set(re.findall(r"\bFELIX_[A-Z_]+", (ROOT / file).read_text()))

    assert named
    assert named <= {*VARIABLES, *FILE_VARIABLES, "FELIX_CORE"}


def test_what_to_watch_is_what_info_shows(shell: Shell) -> None:
    page = (DOCS / "reference/operations/metrics.md").read_text()
    rows = re.findall(r"^\| `(INFO [a-z]+)` \| `([a-z_]+)", page, re.MULTILINE)

    shown = {
        (section, line.partition(":")[0])
        for section in dict(rows)
        for line in shell.run(section).splitlines()
    }

    assert rows
    assert set(rows) <= shown
