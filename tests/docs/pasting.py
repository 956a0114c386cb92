"""The shell commands of a page: split into words, or pasted into a real shell."""

from __future__ import annotations

import re
import shlex
import subprocess
from pathlib import Path

from tests.support.fork_server import FELIXRESP
from tests.support.server_process import environment
from tests.support.waiting import WAIT_S


def split(*blocks: str) -> list[list[str]]:
    """The words of each command."""
    lines = "".join(blocks).replace("\\\n", "").splitlines()
    return [words for line in lines if (words := shlex.split(line))]


def paste(code: str, directory: Path, port: int, shell: str = "bash") -> str:
    """What it prints. redis-cli goes to that port, and no command may fail."""
    code = re.sub(r"\bredis-cli (-p \d+ )?", f"redis-cli -e -p {port} ", code)
    done = subprocess.run(
        [shell, "-ec", f'felixresp() {{ {shlex.join(FELIXRESP)} "$@"; }}\n{code}'],
        cwd=directory,
        env=environment(),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=WAIT_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
