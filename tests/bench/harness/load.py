"""Builds what is written in C, and runs the load generator, load.c."""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.bench.harness.requests import Command

VALUE_BYTES = 100


@dataclass(frozen=True, slots=True)
class Shape:
    """What the clients do; load.c has the modes: xadd, loop, drain, work, repeat."""

    mode: str = "loop"
    producers: int = 40
    consumers: int = 10
    count: int = 10
    pipeline: int = 1
    messages: int = 100_000
    streams: int = 1  # in mode work
    tags: int = 0  # so many values of the field ``tag``
    words: Command = ()  # in mode repeat


def repeated(words: Command, messages: int, clients: int, pipeline: int) -> Shape:
    return Shape("repeat", clients, pipeline=pipeline, messages=messages, words=words)


@dataclass(frozen=True, slots=True)
class Measured:
    """Latencies in microseconds; a trip is from the XADD to the delivery."""

    messages: int
    seconds: float
    add_p50_us: float
    add_p99_us: float
    add_p999_us: float
    trip_p50_us: float
    trip_p99_us: float

    @property
    def rate(self) -> float:
        """Messages a second."""
        return self.messages / self.seconds


def build(directory: Path, name: str = "load") -> Path:
    """Compile the generator, or another program, into ``directory``. Needs gcc."""
    program = directory / name
    source = Path(__file__).with_name(f"{name}.c")
    subprocess.run(["gcc", "-O2", "-o", str(program), str(source)], check=True)
    return program


@contextmanager
def generator() -> Iterator[Path]:
    """The load generator, in a directory of its own."""
    with tempfile.TemporaryDirectory() as name:
        yield build(Path(name))


def build_slow_disk(directory: Path) -> Path:
    """A library for LD_PRELOAD: syncing takes 3 ms longer. Needs gcc."""
    library = directory / "slow.so"
    source = Path(__file__).with_name("slow.c")
    options = ["-O2", "-shared", "-fPIC", "-o", str(library)]
    subprocess.run(["gcc", *options, str(source)], check=True)
    return library


def command(program: Path, port: int, key: str, shape: Shape) -> list[str]:
    """In mode loop the group ``g`` of ``key`` has to be there."""
    numbers = (shape.producers, shape.consumers, shape.count, shape.pipeline)
    sizes = (shape.messages, VALUE_BYTES, shape.streams, shape.tags)
    words = (program, port, key, shape.mode, *numbers, *sizes, *shape.words)
    return list(map(str, words))


def run(program: Path, port: int, key: str, shape: Shape) -> Measured:
    words = command(program, port, key, shape)
    said = subprocess.check_output(words, text=True).split()
    found = dict(zip(said[::2], map(float, said[1::2]), strict=True))
    return Measured(int(found.pop("messages")), **found)
