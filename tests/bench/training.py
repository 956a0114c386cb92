"""The loads that a release is compiled for: the compiler counts what runs how often."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from pathlib import Path

from tests.bench.load import Shape, build, run
from tests.server_process import ServerProcess
from tests.wire import Wire

SHAPES = (
    Shape(producers=1, consumers=1, messages=2_000),
    Shape(producers=40, consumers=10, messages=40_000),
    Shape(producers=40, consumers=100, messages=10_000),
    Shape(producers=40, consumers=500, messages=10_000),
    Shape(producers=40, consumers=10, count=100, pipeline=16, messages=100_000),
)


def train() -> Iterator[str]:
    """A line for each load. The counts are written when the server ends in order."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        program = build(directory)
        with ServerProcess.start(directory / "data") as server:
            with Wire(server.port) as wire:
                for number, shape in enumerate(SHAPES):
                    key = f"jobs:{number}"
                    wire.call("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")
                    yield f"{shape}: {run(program, server.port, key, shape).rate:.0f}/s"
            server.terminate()
