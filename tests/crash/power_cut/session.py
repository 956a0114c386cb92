"""What a load runs in: servers and tools under strace, and a model of the data."""

from __future__ import annotations

import os
import re
import signal
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from enum import Enum
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from tests.crash.power_cut.contents import Contents
from tests.crash.power_cut.trace import stopped_threads
from tests.shards.nodes import Node
from tests.support import fork_server
from tests.support.server_process import DidNotStart, ServerProcess
from tests.support.waiting import until
from tests.support.wire import Wire

# In the folder of a run.
DISK, TRACE, MARKS, PROMISES = "disk", "trace", "marks", "promises"
DATA = "data"  # On the disk.
NO_CUTS = ""  # The phase in which a load only prepares.


class Refusal(Enum):
    """What it means if a server refuses to start after a cut."""

    WRONG = 1
    ALLOWED = 2
    NEEDS_REPAIR = 3  # After `felixresp repair` it must start.


class Promise(NamedTuple):
    """What a power cut may leave, until the next promise."""

    phase: str
    right: Sequence[Contents]
    refusal: Refusal


def start(
    data: Path, *flags: str, shards: bool = False, wrapper: Sequence[str] = ()
) -> ServerProcess | Node:
    """Start a server with small segments. Raises DidNotStart."""
    flags = "--journal-segment-bytes=1mb", *flags
    if shards or (data / "shards.json").exists():
        return _start_node(data, flags)
    return ServerProcess.start(data, *flags, wrapper=wrapper)


def _start_node(data: Path, flags: Sequence[str]) -> Node:
    """Start all shards or none: a node is ready even if one of them refuses."""
    with ExitStack() as stack:
        node = stack.enter_context(Node(data, flags=flags))
        count = int(re.search(r"(\d+) shards from", node.log)[1])
        until(lambda: " error " in node.log or node.log.count(": serving ") >= count)
        if " error " in node.log:
            raise DidNotStart("\n".join([" ".join(node.command), node.log]))
        stack.pop_all()
    return node


class Session:
    """Each promise is marked in the trace, by a write to the file of marks."""

    def __init__(self, folder: Path, seed: int) -> None:
        self.folder = folder  # Power cuts spare what is here and not in ``data``.
        self.data = folder / DISK / DATA
        self.dice = Random(seed)
        self.model: Contents = {}
        self.promises: list[Promise] = []
        self._marks = os.open(folder / MARKS, os.O_WRONLY | os.O_CREAT)
        self.begin(NO_CUTS)

    def begin(
        self, phase: str, *also_right: Contents, refusal: Refusal = Refusal.WRONG
    ) -> None:
        """Promise that from now on a cut leaves the model, or one of the others."""
        self.promises.append(Promise(phase, [dict(self.model), *also_right], refusal))
        os.write(self._marks, b".")

    def write(
        self,
        key: str,
        value: tuple,
        *command: bytes | str | int,
        also: Contents | None = None,
    ) -> Any:
        """Send a command that gives the key this value, and return its reply. Until
        that has come, the old value is right too. ``also`` has other keys that change
        in the same commit."""
        phase, before = self.promises[-1].phase, dict(self.model)
        self.model[key] = value
        self.model.update(also or {})
        self.begin(phase, before)
        reply = self.client.call(*command)
        self.begin(phase)
        return reply

    def tool(self, *words: object) -> None:
        done = fork_server.run(*map(str, words))
        assert done.returncode == 0, done.stdout + done.stderr

    @contextmanager
    def server(
        self,
        *flags: str,
        data: Path | None = None,
        shards: bool = False,
        wrapper: Sequence[str] = (),
    ) -> Iterator[ServerProcess | Node]:
        """Run a server with ``self.client`` connected, and kill it at the end."""
        with (
            start(data or self.data, *flags, shards=shards, wrapper=wrapper) as server,
            Wire(server.port) as self.client,
        ):
            try:
                yield server
            except Exception as error:
                process = server.server if isinstance(server, Node) else server
                error.add_note("\n".join(["The server's log:", *process.lines]))
                raise
            if isinstance(server, Node):
                self._freeze(server.server.pid)
                for child in server.children().values():
                    self._freeze(child)
            elif server.process.poll() is None:
                self._freeze(server.pid)

    def _freeze(self, pid: int) -> None:
        """Stop a process between calls. Of a call that a kill interrupts, the trace
        would not tell what it did."""
        with (self.folder / TRACE).open("rb") as trace, suppress(ProcessLookupError):
            trace.seek(0, os.SEEK_END)
            os.kill(pid, signal.SIGSTOP)
            text = bytearray()

            def is_frozen() -> bool:
                text.extend(trace.read())
                return _threads(pid) <= stopped_threads(text)

            until(is_frozen)


def _threads(pid: int) -> set[str]:
    """Return the IDs of a process's threads; none once it has ended."""
    with suppress(FileNotFoundError, ProcessLookupError):
        if "zombie" not in Path(f"/proc/{pid}/status").read_text():
            return set(os.listdir(f"/proc/{pid}/task"))
    return set()
