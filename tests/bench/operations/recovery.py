"""A start after kill -9, by how much of the journal no checkpoint holds."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from felixresp.config import MiB
from tests.bench.harness.load import Shape, build, run
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

KEY = "recovery"
_ENTRY_BYTES = 250  # of journal: added, handed out, acked
_NO_CHECKPOINT = (
    "--checkpoint-bytes=1024gb",
    "--checkpoint-seconds=86400",
    "--journal-max-bytes=2048gb",
)
_REPLAYED = re.compile(r"replayed (\d+) changes")


def measure(journal_bytes: Sequence[int]) -> Iterator[str]:
    """Lines to print, as they become known."""
    for size in journal_bytes:
        entries = max(size // _ENTRY_BYTES, 1000)
        with tempfile.TemporaryDirectory() as name:
            program, data = build(), Path(name, "data")
            with ServerProcess.start(data, *_NO_CHECKPOINT) as server:
                with Wire(server.port) as wire:
                    wire.call("XGROUP", "CREATE", KEY, "g", "0", "MKSTREAM")
                filled = Shape("xadd", producers=4, pipeline=500, messages=entries)
                run(program, server.port, KEY, filled)
                drained = Shape("drain", consumers=4, count=100, messages=entries)
                run(program, server.port, KEY, drained)
            with ServerProcess.start(data) as server:
                found = _REPLAYED.search(" ".join(server.lines))
                assert found is not None
                yield (
                    f"{size / MiB:.0f} MiB: {server.start_s:.1f} s,"
                    f" {int(found[1]) / server.start_s:.0f} changes a second;"
                    f" {entries} entries added, handed out and acked"
                )
