"""Every command that writes is durable when it answers.

In each mode one server runs under strace and takes a line of ``writes.py`` after the
other, each command on a connection of its own. Then it is killed and started again.
"""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from felixresp.commands.row import Flags
from felixresp.commands.table import COMMANDS
from tests.crash.fsync import writes
from tests.crash.fsync.trace import Trace, strace
from tests.crash.fsync.writes import MODES, Write
from tests.support.needs import needs
from tests.support.server_process import ServerProcess
from tests.support.sweeps import long_after
from tests.support.wire import Wire

SMALL_SEGMENTS = "--journal-segment-bytes=1mb"  # the trace holds all that is written
WRITING = [
    command
    for one in COMMANDS.values()
    for command in (one, *one.subcommands.values())
    if Flags.WRITE in command.flags
]


def ask(port: int, write: Write) -> list[Any]:
    with Wire(port) as wire:
        return [wire.call(*words) for words in write.asked]


def run(wire: Wire, port: int, write: Write) -> int:
    """Returns the port of the client, which sent the command last."""
    for words in write.before:
        wire.call(*words)
    before = ask(port, write)
    wire.call("PING")
    wire.call(*write.command)
    assert ask(port, write) != before, f"{write.command} shows nothing"
    return wire.local_port


def test_each_command_that_writes_has_a_line() -> None:
    missing = {command.name for command in WRITING} - {w.name for w in writes.ALL}

    assert not missing, "add lines to WRITES in tests/crash/fsync/writes.py"


@needs("ptrace")
@pytest.mark.parametrize("mode", long_after(1, MODES))
@pytest.mark.slow
def test_what_a_command_wrote_is_durable_when_it_answers(
    tmp_path: Path, mode: str
) -> None:
    flags = ("--durability=always", f"--group-mode={mode}", SMALL_SEGMENTS)
    tried = [write for write in writes.ALL if mode in write.modes]
    output, data = tmp_path / "trace", tmp_path / "data"

    with (
        ServerProcess.start(data, *flags, wrapper=strace(output)) as server,
        ExitStack() as clients,  # open to the end: the trace knows them by their ports
    ):
        ports = [
            run(clients.enter_context(Wire(server.port)), server.port, write)
            for write in tried
        ]
        wrote = [ask(server.port, write) for write in tried]
        server.kill()
    with ServerProcess.start(data, *flags) as server:
        kept = [ask(server.port, write) for write in tried]

    with output.open() as lines:
        trace = Trace(lines)
    early = [[*trace.early_replies([port])] for port in ports]
    assert [(w.command, e) for w, e in zip(tried, early, strict=True) if e] == []
    answers = zip(tried, wrote, kept, strict=True)
    assert [(w.command, was, now) for w, was, now in answers if was != now] == []
