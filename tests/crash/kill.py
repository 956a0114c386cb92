"""The server is killed again and again under load; nothing answered may be lost."""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path

from tests.crash.load import Fault, Load, read_final
from tests.crash.report import Report
from tests.support.server_process import ServerProcess

VISIBILITY_MS = 500
FLAGS = (
    "--durability=always",
    f"--group-visibility-timeout-ms={VISIBILITY_MS}",
    "--group-max-attempts=0",
    # Small, so that kills hit checkpoints and changes of segment too.
    "--journal-segment-bytes=1mb",
    "--journal-max-bytes=8mb",
    "--checkpoint-bytes=256kb",
)


def run(
    kills: int,
    producers: int = 4,
    workers: int = 4,
    seed: int = 0,
    store: Sequence[str] = (),
) -> Report:
    """The whole run, on a directory of its own, or on the store that flags name."""
    flags = (*FLAGS, *store)
    with tempfile.TemporaryDirectory() as directory:
        server = ServerProcess.start(Path(directory), *flags)

        def crash() -> None:
            nonlocal server
            server.kill()
            server = ServerProcess.start(Path(directory), *flags, port=server.port)

        try:
            with Load([server.port], producers, workers, seed) as load:
                events = load.inject([Fault("kills", crash, False)] * kills)
                history = load.finish()
            crash()
            final = read_final(server.port)
        finally:
            server.kill()
    return Report(events, history, final, VISIBILITY_MS)
