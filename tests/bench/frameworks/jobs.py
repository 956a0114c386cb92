"""The empty jobs a second of Celery, RQ and BullMQ, beside the faster peer.

Each framework has a program here, which gets the server's URL. For each number on its
standard input it enqueues so many jobs, and prints the seconds until all have run.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

from tests.bench.harness.peers import circumstances
from tests.bench.harness.rounds import (
    FELIXRESP,
    beside_faster_peer,
    peer_sides,
    running,
)

FRAMEWORKS = {
    "celery": ("celery[redis]==5.7.0", "kombu==5.7.0", "redis==8.2.1"),
    "rq": ("rq==3.1.0", "redis==8.1.0"),
    "bullmq": ("bullmq@6.9.14", "ioredis@6.2.0"),
}
_HERE = Path(__file__).parent


def measure(names: Iterable[str], venvs: Path, rounds: int, jobs: int) -> Iterator[str]:
    yield f"{circumstances()}, {rounds} rounds of {jobs} empty jobs:"
    yield ""
    yield "| framework | ratio | jobs/s | peer | which |"
    yield "|---|---|---|---|---|"
    for name in names:
        command = _installed(name, venvs.resolve() / name)
        yield f"| {name} | {beside_faster_peer(*_rates(command, rounds, jobs))} |"


def rate_of(name: str, venvs: Path, url: str, jobs: int) -> float:
    """The jobs a second of one round on one server."""
    with _started(_installed(name, venvs.resolve() / name), url) as program:
        return _rate(program, jobs)


def python_with(place: Path, packages: Sequence[str]) -> str:
    """The Python of a virtual environment. Installs what is missing."""
    python = str(place / "bin/python")
    pip = [python, "-m", "pip", "install", "-q", *packages]
    _install(place, [sys.executable, "-m", "venv", str(place)], pip)
    return python


def _installed(name: str, place: Path) -> list[str]:
    """The command that runs the framework's program."""
    if name != "bullmq":
        return [python_with(place, FRAMEWORKS[name]), str(_HERE / f"{name}_jobs.py")]
    npm = ["npm", "install", "--silent", "--no-save", "--ignore-scripts"]
    _install(place, [*npm, "--prefix", str(place), *FRAMEWORKS[name]])
    modules = f"NODE_PATH={place / 'node_modules'}"
    return ["env", modules, "node", str(_HERE / "bullmq_jobs.cjs")]


def _install(place: Path, *steps: Sequence[str]) -> None:
    if not (place / ".ok").exists():
        for step in steps:
            subprocess.run(step, check=True)
        (place / ".ok").touch()


def _rates(command: Sequence[str], rounds: int, jobs: int) -> list[Sequence[float]]:
    """Of each server, round by round."""
    with running([FELIXRESP, *peer_sides()]) as servers, ExitStack() as stack:
        programs = [stack.enter_context(_started(command, s.url)) for s in servers]
        turns = [[_rate(each, jobs) for each in programs] for _ in range(rounds + 1)]
    del turns[0]  # it warmed them up
    return list(zip(*turns, strict=True))


def _started(command: Sequence[str], url: str) -> subprocess.Popen[str]:
    pipe = subprocess.PIPE
    return subprocess.Popen([*command, url], stdin=pipe, stdout=pipe, text=True)


def _rate(program: subprocess.Popen[str], jobs: int) -> float:
    assert program.stdout is not None
    os.sync()
    print(jobs, file=program.stdin, flush=True)
    return jobs / float(program.stdout.readline())
