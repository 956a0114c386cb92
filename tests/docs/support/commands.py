"""The shell commands of a page: split, parsed, or pasted into a real shell."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest.mock import patch

from felixresp.cli import flags
from felixresp.cli.subcommands import SUBCOMMANDS
from felixresp.cli.test.command import split_arguments
from felixresp.tasks.worker import Options
from tests.docs.support.pages import local, url_of
from tests.support.needs import require
from tests.support.repository import ROOT
from tests.support.server_process import HOST, environment

# Prefixes of the variables that could send an example to a developer's own services.
PERSONAL = (
    *("FELIXRESP_URL", "FELIXRESP_PASSWORD", "FELIX_REQUIREPASS", "REDISCLI_"),
    *("REDIS_URL", "CELERY_", "DJANGO_", "OTEL_", "SENTRY_"),
)
_TIMEOUT_S = 120
# These need not be on the PATH.
_PROGRAMS = f"""
python() {{ command {shlex.quote(sys.executable)} "$@"; }}
pytest() {{ python -m pytest "$@"; }}
felixresp() {{ python -m felixresp "$@"; }}
"""


def lines(*blocks: str) -> list[str]:
    """Each command on one line."""
    joined = "\n".join(blocks).replace("\\\n", "")
    return [line for line in joined.splitlines() if line.strip()[:1] not in ("", "#")]


def split(*blocks: str) -> list[list[str]]:
    """The words of each command."""
    return [shlex.split(line, comments=True) for line in lines(*blocks)]


def parse(command: str) -> Any:
    """A server's settings, a worker's options, or another subcommand's arguments."""
    ((program, *words),) = split(command)
    assert program.endswith("felixresp")
    if words[:1] == ["test"]:
        words, runner = split_arguments(words[1:])
        assert runner
    if not words or words[0] not in SUBCOMMANDS:
        with patch.object(flags, "open_log"):
            return flags.read(words, {})
    args = SUBCOMMANDS[words[0]].load().parser().parse_args(words[1:])
    return Options.read(args.app, vars(args)) if words[0] == "worker" else args


def variables(port: int = 0) -> dict[str, str]:
    """The environment of a reader whose local server has that port."""
    kept = {k: v for k, v in environment().items() if not k.startswith(PERSONAL)}
    paths = filter(None, [str(ROOT), os.getenv("PYTHONPATH")])
    return kept | {
        "FELIX_BIND": HOST,
        "FELIX_PORT": str(port),
        "PYTHONPATH": os.pathsep.join(paths),
        # pytest gets our fixtures even if they are not installed, and nothing else.
        "PYTEST_ADDOPTS": "--color=no",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PYTEST_PLUGINS": "felixresp.pytest_plugin",
    }


def paste(code: str, directory: Path, port: int = 0, shell: str = "bash") -> str:
    """What it prints. The local server has that port, and no command may fail."""
    require(shell)
    code = re.sub(r"\bredis-cli(?!\S)( -p \d+)?", f"redis-cli -e -p {port}", code)
    done = subprocess.run(
        [shell, "-ec", _PROGRAMS + local(code, url_of(port))],
        cwd=directory,
        env=variables(port),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=_TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
