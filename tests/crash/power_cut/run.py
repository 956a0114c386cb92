"""Start the server on what power cuts could have left of a recorded load.

It must have exactly the acknowledged writes, with or without the one under way. Not
covered: several clients, PostgreSQL, a failed fsync, a disk that lies about its cache.
"""

from __future__ import annotations

import argparse
import re
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from itertools import islice, product, zip_longest
from pathlib import Path
from random import Random
from typing import NamedTuple

from tests.crash.power_cut import contents
from tests.crash.power_cut.cut import FATES, Cut
from tests.crash.power_cut.loads import LOADS
from tests.crash.power_cut.recording import Recording
from tests.crash.power_cut.session import DATA, Promise, Refusal, start
from tests.support import fork_server
from tests.support.server_process import DidNotStart, ServerProcess
from tests.support.wire import Lost, Refused, Wire


class Case(NamedTuple):
    moment: str
    time: float
    fate: str


def sample(recording: Recording, count: int, seed: int, only: str = "") -> list[Case]:
    """Choose up to ``count`` cuts. Phases and files take turns, so that a rare sync
    gets as many as the journal's."""
    dice, rows = Random(seed), []
    for moment, times in recording.moments().items():
        if re.search(only, moment):
            cases = [Case(moment, *pair) for pair in product(times, FATES)]
            rows.append(dice.sample(cases, len(cases)))
    dice.shuffle(rows)
    in_turns = (case for turn in zip_longest(*rows) for case in turn if case)
    return list(islice(in_turns, count))


def violations(
    recording: Recording,
    cases: Sequence[Case],
    dropped_syncs: str = "",
    keep: Path | None = None,
) -> Iterator[str]:
    """Try the cuts, and describe the wrong ones. Their files are put in ``keep``."""

    def write(case: Case, path: Path) -> None:
        cut = Cut(case.time, case.fate, Random(str(case)), dropped_syncs)
        cut.write(recording.disk.top, path)

    left = recording.folder / "cut"
    for case in cases:
        write(case, left)
        problem = _check(left / DATA, recording.promise_at(case.time))
        shutil.rmtree(left)
        if problem:
            if keep is not None:
                keep.mkdir(parents=True, exist_ok=True)
                kept = Path(tempfile.mkdtemp(dir=keep), "cut")
                write(case, kept)  # Again, as the server has changed the first.
                problem += f" (kept in {kept})"
            yield f"{case.moment}, {case.fate}: {problem}"


def _check(data: Path, promise: Promise) -> str:
    """Return how the directory breaks the promise, or an empty string."""
    try:
        with start(data) as server, Wire(server.port) as client:
            found = contents.read(client)
    except DidNotStart as refusal:
        return _check_refusal(data, promise, str(refusal).partition("\n")[2])
    except (Refused, *Lost) as error:
        return f"reading failed: {error!r}"
    nearest = min((contents.differences(found, r) for r in promise.right), key=len)
    return "; ".join(nearest[:3])


def _check_refusal(data: Path, promise: Promise, log: str) -> str:
    if " error " not in log or "Traceback" in log:
        return f"the start crashed: {log}"
    if promise.refusal is Refusal.ALLOWED:
        return ""
    if promise.refusal is Refusal.WRONG:
        return f"the start was refused: {log}"
    done = fork_server.run("repair", str(data), "--yes")
    if done.returncode:
        return f"the next repair failed: {done.stderr}"
    return _check(data, promise._replace(refusal=Refusal.WRONG))


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--load", action="append", choices=LOADS, help="by default, all")
    add("--cuts", type=int, default=200, help="for each load")
    add("--only", default="", metavar="REGEX", help="of 'phase: synced file'")
    add("--drop-syncs", default="", metavar="REGEX", help="of files; it must then fail")
    add("--keep", type=Path, metavar="DIR", help="for the files of wrong cuts")
    add("--seed", type=int, default=0)


def main(options: argparse.Namespace) -> int:
    ServerProcess.forks = True
    status = 0
    for load in options.load or LOADS:
        with tempfile.TemporaryDirectory() as folder:
            recording = Recording(load, Path(folder), options.seed)
            cases = sample(recording, options.cuts, options.seed, options.only)
            wrong = list(violations(recording, cases, options.drop_syncs, options.keep))
        syncs = len(recording.disk.syncs)
        summary = f"{load}: {syncs} syncs, {len(cases)} cuts, {len(wrong)} violations"
        print(summary, *wrong[:20], sep="\n  ", flush=True)
        status |= bool(wrong)
    return status
