"""What entries of random content take on the disk, and what a burst leaves in memory.

Each size has a server of its own, with the default settings.
"""

from __future__ import annotations

import random
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from felixresp.storage.local.lmdb_file import database_path
from tests.bench.harness.process import memory_mb, wait_until_quiet
from tests.bench.harness.requests import call_all
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

_KEY = "jobs"
SIZES = (500, 700, 1000, 1400, 2000, 2100, 2700, 3000, 4000)


def measure(sizes: Sequence[int], total_bytes: int) -> Iterator[str]:
    """Markdown; ``total_bytes`` are added in entries of each size."""
    yield "| entry, bytes | on disk, times its size | idle MB | full | trimmed |"
    yield "|---|---|---|---|---|"
    for size in sizes:
        with tempfile.TemporaryDirectory() as name:
            yield _row(Path(name), size, total_bytes // size)


def _row(directory: Path, size: int, count: int) -> str:
    """The journal is left out: its files are used again, whatever is stored."""
    content = random.Random(size).randbytes
    adds = [("XADD", _KEY, "*", "f", content(size)) for _ in range(count)]
    with ServerProcess.start(directory) as server, Wire(server.port) as wire:
        idle_mb = _resident_mb(server)
        call_all(wire, adds)
        full_mb = _resident_mb(server)
        wire.call("SAVE")
        stored_bytes = database_path(directory).stat().st_blocks * 512
        wire.call("XTRIM", _KEY, "MAXLEN", 0)
        wait_until_quiet(server)
        return (
            f"| {size} | {stored_bytes / (size * count):.2f}"
            f" | {idle_mb:.0f} | {full_mb:.0f} | {_resident_mb(server):.0f} |"
        )


def _resident_mb(server: ServerProcess) -> float:
    found = memory_mb(server)
    return found["RssAnon"] + found["RssFile"]
