"""Record a load under strace, subprocesses included."""

from __future__ import annotations

import math
import os
import pickle
import re
import shutil
import signal
import subprocess
import sys
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from zlib import crc32

from tests.crash.power_cut import loads
from tests.crash.power_cut.cut import Cut
from tests.crash.power_cut.disk import Disk
from tests.crash.power_cut.session import DISK, MARKS, NO_CUTS, PROMISES, TRACE, Promise
from tests.crash.power_cut.trace import STRACE, parse
from tests.support.repository import ROOT

THE_END = "the end"
_TIMEOUT_S = 600


class Recording:
    """Runs the load in ``folder``."""

    def __init__(self, load: str, folder: Path, seed: int) -> None:
        self.folder = folder = folder.resolve()
        arguments = "-m", loads.__name__, load, str(folder), str(seed)
        self.disk, self._marks = trace_python(arguments, folder)
        self._promises: list[Promise] = pickle.loads((folder / PROMISES).read_bytes())
        assert len(self._marks) == len(self._promises)

    def promise_at(self, time: float) -> Promise:
        return self._promises[bisect_left(self._marks, time) - 1]

    def moments(self) -> dict[str, list[float]]:
        """Return when most is at stake, by phase and kind of file: just before a sync
        returns, and at the end."""
        times = defaultdict(list)
        for time, path in [*self.disk.syncs, (math.inf, THE_END)]:
            if (phase := self.promise_at(time).phase) != NO_CUTS:
                kind = re.sub(r"-[0-9a-f]+\b", "", path)
                times[f"{phase}: {kind}"].append(time)
        return times


def trace_python(arguments: Sequence[str], folder: Path) -> tuple[Disk, list[int]]:
    """Run Python, and return the history of the disk and the times of the marks."""
    (folder / DISK).mkdir()
    _run([*STRACE, "-o", str(folder / TRACE), sys.executable, *arguments])
    disk, marks = Disk(folder / DISK), []
    with (folder / TRACE).open() as lines:
        for call in parse(lines):
            if call.name == "write" and call.descriptor[1] == str(folder / MARKS):
                marks.append(call.ended)
            else:
                disk.follow(call)
    (folder / TRACE).unlink()
    _check_complete(disk, folder)
    return disk, marks


def _run(command: list[str]) -> None:
    with subprocess.Popen(command, cwd=ROOT, process_group=0) as process:
        try:
            assert process.wait(_TIMEOUT_S) == 0, "the load failed"
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def _check_complete(disk: Disk, folder: Path) -> None:
    """Require that the history explains the real files, byte for byte."""
    real, rebuilt = folder / DISK, folder / "rebuilt"
    Cut(math.inf, "everything", Random(0)).write(disk.top, rebuilt)
    unexplained = {name for name, _ in _checksums(real) ^ _checksums(rebuilt)}
    assert not unexplained, f"disk.py does not know a call that changed {unexplained}"
    shutil.rmtree(real)
    shutil.rmtree(rebuilt)


def _checksums(folder: Path) -> set[tuple[str, int]]:
    return {
        (str(path.relative_to(folder)), crc32(path.read_bytes()))
        for path in folder.rglob("*")
        if path.is_file() and path.name != "lock.mdb"  # That is written through mmap.
    }
