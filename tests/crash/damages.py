"""Each file of the data directory is deleted, truncated or replaced.

Two outcomes are allowed: all is there, or the start is refused with a line that names
the file and says what to do next. The directory comes from a server that was killed
again and again while it worked; its last end may be a clean stop.
"""

from __future__ import annotations

import random
import re
import shutil
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from mmap import ACCESS_READ, mmap
from pathlib import Path
from typing import Any

from felixresp.storage.formats.frames import BLOCK_BYTES, read_frame, read_salt
from tests.support.server_process import DidNotStart, ServerProcess
from tests.support.wire import Wire, entry_ids

FLAGS = (
    "--journal-segment-bytes=1mb",
    "--group-visibility-timeout-ms=3600000",
)
STREAM, GROUP = "damages:stream", "damages:group"
NEXT_STEP = re.compile(r"put the file back|restore a backup|pass another --dir|remove")

Damage = Callable[[Path, random.Random], None]


# --- what happens to a file


def missing(path: Path, _: random.Random) -> None:
    path.unlink()


def emptied(path: Path, _: random.Random) -> None:
    cut(path, 0)


def halved(path: Path, _: random.Random) -> None:
    cut(path, used_bytes(path) // 2)


def shortened(path: Path, dice: random.Random) -> None:
    """At the end of what is used."""
    cut(path, max(used_bytes(path) - dice.choice((1, 512, 4096)), 0))


def text(path: Path, dice: random.Random) -> None:
    """As long as what was there."""
    line = b"%d: another program wrote this\n" % dice.randrange(10**9)
    length = max(path.stat().st_size, 1)
    path.write_bytes((line * (length // len(line) + 1))[:length])


def note(path: Path, _: random.Random) -> None:
    path.write_bytes(b"a short text\n")


class AnothersFile:
    """One of the same kind, from the data directory of another server."""

    __name__ = "anothers_file"

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def __call__(self, path: Path, dice: random.Random) -> None:
        kind = path.name.partition("-")[0]
        found = sorted(self._directory.rglob(f"{kind}*"))
        same = [other for other in found if other.name == path.name]
        shutil.copy(dice.choice(same or found), path)


DAMAGES: Sequence[Damage] = (missing, emptied, halved, shortened, text, note)


def cut(path: Path, size_bytes: int) -> None:
    with path.open("r+b") as file:
        file.truncate(size_bytes)


def used_bytes(path: Path) -> int:
    """Where the frames of a segment end, or else the last byte that is not 0."""
    if path.name.startswith("journal-") and path.stat().st_size > BLOCK_BYTES:
        with (
            path.open("rb") as file,
            mmap(file.fileno(), 0, access=ACCESS_READ) as data,
        ):
            salt = read_salt(data, path, int(path.name.removeprefix("journal-")))
            end, seq = BLOCK_BYTES, 0
            while (frame := read_frame(data, end, salt, seq)) is not None:
                end, seq = frame.end, frame.seq + 1
            return end
    return len(path.read_bytes().rstrip(b"\0"))


# --- what came of it


@dataclass(slots=True)
class Report:
    outcomes: Counter[str] = field(default_factory=Counter)
    violations: list[str] = field(default_factory=list)

    def lines(self) -> list[str]:
        return [
            *(f"{count:5}  {outcome}" for outcome, count in self.outcomes.items()),
            f"violations               {len(self.violations)}",
            *(f"  {line}" for line in self.violations),
        ]


def run(
    kills: int = 5, seed: int = 0, most: int | None = None, *, stopped: bool = False
) -> Report:
    """Every damage of every file, or ``most`` of them."""
    dice = random.Random(seed)
    report = Report()
    with tempfile.TemporaryDirectory() as folder:
        whole, other, copy = (Path(folder, n) for n in ("whole", "other", "copy"))
        make(whole, kills, dice, stopped=stopped)
        make(other, 2, dice)
        expected = opened(shutil.copytree(whole, copy))
        assert isinstance(expected, dict), expected
        shutil.rmtree(copy)
        tried = list(cases(whole, (*DAMAGES, AnothersFile(other))))
        if most is not None:
            tried = dice.sample(tried, most)
        for name, damage in tried:
            shutil.copytree(whole, copy)
            damage(copy / name, dice)
            outcome = judge(copy, name, expected)
            report.outcomes[outcome.partition(":")[0]] += 1
            if outcome not in ("all is there", "refused"):
                report.violations.append(f"{name} {damage.__name__}: {outcome}")
            shutil.rmtree(copy)
    return report


def cases(directory: Path, damages: Sequence[Damage]) -> Iterator[tuple[str, Damage]]:
    for path in sorted(directory.rglob("*")):
        if path.is_file():
            for damage in damages:
                yield str(path.relative_to(directory)), damage


def judge(directory: Path, name: str, expected: dict[str, Any]) -> str:
    found = opened(directory)
    if isinstance(found, dict):
        return "all is there" if found == expected else "lost: it started with less"
    last = found.splitlines()[-1]
    if "Traceback" in found or " error felixresp: " not in last:
        return f"crashed: {found}"
    if Path(name).name not in last or not NEXT_STEP.search(last):
        return f"refused without a file or a next step: {last}"
    again = opened(directory)
    if isinstance(again, dict):
        return "hidden: the first start was refused, the second one was not"
    return "refused"


def opened(directory: Path) -> dict[str, Any] | str:
    """What a server shows of the directory, or what it said instead."""
    try:
        with (
            ServerProcess.start(directory, *FLAGS) as server,
            Wire(server.port) as wire,
        ):
            return shown(wire)
    except DidNotStart as refusal:
        return str(refusal)


def shown(wire: Wire) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for key in sorted(wire.call("KEYS", "*")):
        if wire.call("TYPE", key) == b"string":
            found[key] = wire.call("GET", key)
            continue
        groups = [row[1] for row in wire.call("XINFO", "GROUPS", key)]
        pending = [
            [row[0] for row in wire.call("XPENDING", key, name, "-", "+", 10**6)]
            for name in groups
        ]
        found[key] = wire.call("XRANGE", key, "-", "+"), groups, pending
    return found


# --- the directory


def make(
    directory: Path, kills: int, dice: random.Random, *, stopped: bool = False
) -> None:
    """Checkpoints everywhere but in the last life, which fills some segments."""
    for life in range(kills):
        last = life == kills - 1
        checkpoints = f"--checkpoint-bytes={'64mb' if last else '300kb'}"
        with (
            ServerProcess.start(directory, *FLAGS, checkpoints) as server,
            Wire(server.port) as wire,
        ):
            if life == 0:
                wire.call("XGROUP", "CREATE", STREAM, GROUP, "0", "MKSTREAM")
            for number in range(dice.randrange(200, 400)):
                work(wire, number, dice)
            wire.call("PING")  # the note of the last commit is written after its reply
            if last and stopped:
                server.terminate()


def work(wire: Wire, number: int, dice: random.Random) -> None:
    wire.call("XADD", STREAM, "*", "number", number, "body", dice.randbytes(9000))
    polled = wire.call(
        *("XREADGROUP", "GROUP", GROUP, "w", "COUNT", 1, "STREAMS", STREAM, ">")
    )
    if dice.random() < 0.8:
        wire.call("XACK", STREAM, GROUP, *entry_ids(polled))
    wire.call("SET", f"string:{dice.randrange(50)}", number)
