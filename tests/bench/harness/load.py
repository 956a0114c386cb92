"""Compiles the C programs, and runs the load generator, load.c."""

from __future__ import annotations

import atexit
import shutil
import subprocess
import tempfile
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from tests.bench.harness.requests import Command

VALUE_BYTES = 100
PASSWORD = "secret"


@dataclass(frozen=True, slots=True)
class Shape:
    """What the clients do; the top of load.c explains the modes."""

    mode: str = "loop"
    producers: int = 40
    consumers: int = 10
    count: int = 10
    pipeline: int = 1
    messages: int = 100_000
    streams: int = 1  # in mode work, or with ``reads``
    tags: int = 0  # so many values of the field ``tag``
    words: Command = ()  # in mode repeat; in mode loop, before each read
    reads: int = 0  # so many streams in one XREADGROUP
    window: int = 20_000  # the backlog at which producers pause
    value_bytes: int = VALUE_BYTES
    noise: bool = False  # values that cannot be compressed
    user: str = ""  # whose password is PASSWORD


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


@cache
def build(name: str = "load", *options: str) -> Path:
    """The load generator, or another C program of this folder. Needs gcc."""
    directory = tempfile.mkdtemp(prefix="felixresp-")
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    program, source = Path(directory, name), Path(__file__).with_name(f"{name}.c")
    subprocess.run(["gcc", "-O2", *options, "-o", program, source], check=True)
    return program


def build_slow_disk() -> Path:
    """A library for LD_PRELOAD: an fsync takes 3 ms longer."""
    return build("slow", "-shared", "-fPIC")


def command(program: Path, port: int, key: str, shape: Shape) -> list[str]:
    """In mode loop the group ``g`` of ``key`` has to be there."""
    numbers = (shape.producers, shape.consumers, shape.count, shape.pipeline)
    sizes = (shape.messages, shape.value_bytes, shape.streams, shape.tags)
    more = (shape.reads, shape.window, int(shape.noise), shape.user, PASSWORD)
    words = (program, port, key, shape.mode, *numbers, *sizes, *more, *shape.words)
    return list(map(str, words))


def run(program: Path, port: int, key: str, shape: Shape) -> Measured:
    words = command(program, port, key, shape)
    said = subprocess.check_output(words, text=True).split()
    found = dict(zip(said[::2], map(float, said[1::2]), strict=True))
    return Measured(int(found.pop("messages")), **found)
