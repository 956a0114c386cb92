"""``python -m tests.docs.guides.frameworks DIR``: run the programs of frameworks.md.

The frameworks need conflicting releases of redis-py, so pytest's environment cannot
hold them. Each is installed in a folder of DIR, unless it is there already.
"""

from __future__ import annotations

import argparse
import os
import signal
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path

from tests.crash.frameworks.installing import install
from tests.docs.support.commands import split, variables
from tests.docs.support.pages import Page
from tests.docs.support.shell import Shell
from tests.support.server_process import ServerProcess
from tests.support.waiting import until

GUIDE = Page("guides/frameworks.md")
_SECTIONS = {  # By heading: the framework's folder, and the language of its example.
    "Celery": ("celery", "python"),
    "RQ": ("rq", "python"),
    "Dramatiq": ("dramatiq", "python"),
    "arq": ("arq", "python"),
    "BullMQ": ("bullmq", "javascript"),
    "Sidekiq": ("sidekiq", "ruby"),
    "Docket": ("pydocket", "python"),
}


def start_server(folder: Path, heading: str = "Start a server") -> ServerProcess:
    ((_, *flags),) = split(GUIDE.blocks("sh", heading)[0])
    return ServerProcess.start(folder / "data", *flags)


def exported(server: ServerProcess, heading: str = "Start a server") -> dict[str, str]:
    """Return the variable that a section exports, with this server's address."""
    shell = Shell(server.port)
    shell.run(GUIDE.blocks("sh", heading)[-1])
    return shell.exported


def _run_section(heading: str, installed: Path, folder: Path, url: dict) -> None:
    """Save the section's program, and run its commands until the job has run."""
    name, language = _SECTIONS[heading]
    home = installed / name
    install(name, home)
    (program,) = GUIDE.blocks(language, heading)
    file_name = program.split()[1]  # From the comment in the first line.
    (folder / file_name).write_text(program)
    paths = {
        "PATH": f"{home}/bin:{os.environ['PATH']}",
        "NODE_PATH": f"{home}/node_modules",
    }
    log = folder / f"{name}.log"
    with log.open("w") as output:
        shell = subprocess.Popen(
            ["sh", "-ec", *GUIDE.blocks("sh", heading)],
            cwd=folder,
            env=variables() | paths | url,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    try:
        until(lambda: "Hello, Ann" in log.read_text() or shell.poll() is not None)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()
        assert "Hello, Ann" in log.read_text(), log.read_text()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("installed", type=Path, metavar="DIR")
    installed = parser.parse_args().installed.absolute()
    with tempfile.TemporaryDirectory() as name, start_server(Path(name)) as server:
        for heading in _SECTIONS:
            _run_section(heading, installed, Path(name), exported(server))
            print(f"{heading}: the guide's job has run")


if __name__ == "__main__":
    main()
