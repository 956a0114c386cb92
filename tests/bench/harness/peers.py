"""The servers that felixresp is compared with, and what a comparison ran on."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from platform import python_version

from conformance import servers
from felixresp import build_info
from tests.support.server_process import ServerProcess

VALKEY_MISSING = (
    "needs valkey-server 9: micromamba create -p /tmp/valkey -c conda-forge"
    " valkey-server=9 && export VALKEY_SERVER=/tmp/valkey/bin/valkey-server"
)
# Rewriting its file in the middle of a run would cost a peer rounds.
_FLAGS = ("--auto-aof-rewrite-percentage", "0")


@dataclass(frozen=True, slots=True)
class Peer:
    name: str
    program: str

    def start(
        self, directory: Path, *flags: str, wrapper: Sequence[str] = ()
    ) -> ServerProcess:
        """With ``appendfsync always``, unless a flag says otherwise."""
        directory.mkdir(exist_ok=True)
        return ServerProcess.start_redis(
            directory, *_FLAGS, *flags, wrapper=wrapper, program=self.program
        )


@cache
def peers() -> Sequence[Peer]:
    """Those that are installed. The command line insists on both."""
    programs = {"Redis": servers.authority(), "Valkey": valkey()}
    return [
        Peer(f"{name} {_version(str(program))}", str(program))
        for name, program in programs.items()
        if program
    ]


def valkey() -> str | None:
    program = shutil.which(os.environ.get("VALKEY_SERVER") or "valkey-server")
    return program if program and _version(program).startswith("9.") else None


def _version(program: str) -> str:
    said = subprocess.check_output([program, "--version"], text=True)
    return ".".join(said.partition(" v=")[2].split(".")[:2])


def circumstances() -> str:
    """What ran on what."""
    return ", ".join(
        [
            f"felixresp as {build_info.NAME} (Python {python_version()})",
            *(peer.name for peer in peers()),
            f"{os.cpu_count()} processors",
            file_system(tempfile.gettempdir()),
        ]
    )


def file_system(directory: str) -> str:
    """What the servers' files are on. A sync costs less where there is no journal, and
    a server whose file grows, as Redis's does, needs that journal each time."""
    device = os.stat(directory).st_dev
    number = f"{os.major(device)}:{os.minor(device)}"
    kind = "an unknown file system"
    for mount in Path("/proc/self/mountinfo").read_text().splitlines():
        place, _, what = mount.partition(" - ")
        if place.split()[2] == number:
            kind = what.split()[0]
    name = Path("/sys/dev/block", number).resolve().name
    journal = Path("/sys/fs/ext4", name, "journal_task")
    if kind == "ext4" and journal.exists() and "none" in journal.read_text():
        kind += " without a journal"
    return kind
