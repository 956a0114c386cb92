"""How many instructions a command costs, beside what it cost when last recorded.

A count is the same on a busy machine, where times are not. The kernel's part is not in
it. Another build of Python has other counts: they are shown, and not compared.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import sysconfig
import tempfile
import tomllib
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from statistics import median_low

from tests.bench.harness.peers import Peer, peers
from tests.bench.instructions.steps import Steps
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

BASELINE = Path(__file__).with_name("recorded.toml")
MORE_MAX = 1.1  # times the recorded count
SUBJECTS = ("streams", "lanes", "tasks", "trims", "types")
_TOTAL = re.compile(r"^totals: (\d+)$", re.MULTILINE)


class Dearer(Exception):
    """Some commands cost more than they may."""


class _OfPeer(Steps):
    """The mark is LOLWUT. The peer is stopped while the requests are sent."""

    def __init__(self, server: ServerProcess, marker: Wire) -> None:
        super().__init__(server.port)
        self._process = server.process
        self._marker = marker
        self.labels: list[str] = []

    def serve(self, send: Callable[[], None], label: str) -> None:
        if not label:
            send()
            return
        self.labels.append(label)
        self._marker.call("LOLWUT", "VERSION", 0)
        self._process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self._process.pid, os.WSTOPPED)
        send()
        self._process.send_signal(signal.SIGCONT)
        self._marker.call("PING")  # When it is answered, that turn is over.
        self._marker.call("LOLWUT", "VERSION", 0)


def measure(subjects: Sequence[str] = SUBJECTS) -> dict[str, int]:
    """Instructions by command. Needs valgrind."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        command = [*_callgrind(directory, "getloadavg"), sys.executable]
        command += ["-m", "tests.bench.instructions.counted", str(directory / "data")]
        labels = subprocess.check_output(
            [*command, *subjects], text=True, env=os.environ | {"PYTHONHASHSEED": "0"}
        )
        return _counts(directory, labels.splitlines())


def measure_peer(peer: Peer) -> dict[str, int]:
    """The same for the subject ``types``."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        wrapper = _callgrind(directory, "lolwutCommand")
        with (
            peer.start(directory / "data", "--hz", "1", wrapper=wrapper) as server,
            Wire(server.port) as marker,
        ):
            steps = _OfPeer(server, marker)
            steps.types()
        return _counts(directory, steps.labels)


def _callgrind(directory: Path, mark: str) -> list[str]:
    options = [f"--dump-before={mark}", f"--callgrind-out-file={directory}/counts"]
    return ["valgrind", "-q", "--tool=callgrind", *options]


def _counts(directory: Path, labels: Sequence[str]) -> dict[str, int]:
    each: dict[str, list[float]] = defaultdict(list)
    for step, label in enumerate(labels, 1):
        times, _, name = label.partition(" ")
        # two marks a step: the second part is what stands between them
        each[name].append(_total(directory / f"counts.{2 * step}") / int(times))
    # In some rounds the journal's thread makes the next file ready.
    return {name: round(median_low(counted)) for name, counted in each.items()}


def compare(subjects: Sequence[str] = SUBJECTS) -> Iterator[str]:
    """Lines to print; raises Dearer at the end where something became dearer."""
    baseline = tomllib.loads(BASELINE.read_text())
    recorded: Mapping[str, int] = baseline["instructions"]
    if baseline["python"] != python():
        yield f"recorded with Python {baseline['python']}; this is {python()}"
        recorded = {}
    theirs = {peer.name: measure_peer(peer) for peer in peers() if "types" in subjects}
    dearer = []
    for name, count in measure(subjects).items():
        others = {peer: counts.get(name) for peer, counts in theirs.items()}
        beside = {"recorded": recorded.get(name)} | others
        yield f"{name:<36}{count:>8}" + "".join(
            f"  {what} {other:>7} {count / other:.2f}"
            for what, other in beside.items()
            if other
        )
        if count > recorded.get(name, count) * MORE_MAX:
            dearer.append(name)
    if dearer:
        raise Dearer(", ".join(dearer))


def record() -> Iterator[str]:
    lines = [f'python = "{python()}"', "", "[instructions]"]
    lines += [f'"{name}" = {count}' for name, count in measure().items()]
    BASELINE.write_text("\n".join(lines) + "\n")
    yield from lines


def python() -> str:
    """The version, and whether it was built to be fast, which halves the counts."""
    flags = str(sysconfig.get_config_var("CONFIG_ARGS"))
    built = "optimized" if "--enable-optimizations" in flags else "not optimized"
    return f"{sys.version.split()[0]}, {built}"


def _total(path: Path) -> int:
    found = _TOTAL.search(path.read_text())
    assert found is not None
    return int(found[1])
