"""Records the points, chooses cases, runs them side by side and reports."""

from __future__ import annotations

import argparse
import resource
import shutil
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple, Self

from tests.crash.faults.cases import FAULTS, Case, every_fault, one_fault_each, sample
from tests.crash.faults.cluster import CPUS, NO_REPLY, Violation
from tests.crash.faults.phases import PHASES
from tests.crash.faults.points import IDLE, Point, without_repeats
from tests.crash.faults.trial import Trial
from tests.support.postgresql import Postgres, new_database

JOBS = min(8 * CPUS, 64)  # A case mostly waits.
_CONNECTIONS_PER_JOB = 30
_ATTEMPTS = 2  # Timing decides whether some statements are sent at all.


class Outcome(NamedTuple):
    case: Case
    reached: bool
    failure: str = ""  # With the command that reproduces it.


class Runner:
    """Has a PostgreSQL of its own. Only the logs of failures stay in ``logs``."""

    def __init__(self, logs: Path, seed: int = 0, jobs: int = JOBS) -> None:
        self._logs = logs
        self._seed = seed
        self._jobs = jobs
        _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
        # PostgreSQL itself does not crash here, so fsync would only cost time.
        self._postgres = Postgres(
            "fsync = off", f"max_connections = {jobs * _CONNECTIONS_PER_JOB}"
        )

    def discover(self, phases: Sequence[str] = tuple(PHASES)) -> list[Point]:
        """The points of these phases, from runs without faults. Raises Violation."""
        recorded = dict(self._side_by_side(self._record, {IDLE, *phases}))
        points = without_repeats(p for phase in PHASES for p in recorded.get(phase, ()))
        return [point for point in points if point.phase in phases]

    def run(self, cases: Iterable[Case]) -> Iterator[Outcome]:
        """In the order in which they end."""
        return self._side_by_side(self._try, cases)

    def _side_by_side[T, R](
        self, work: Callable[[T], R], items: Iterable[T]
    ) -> Iterator[R]:
        pool = ThreadPoolExecutor(self._jobs)
        try:
            for done in as_completed([pool.submit(work, item) for item in items]):
                yield done.result()
        finally:
            pool.shutdown(cancel_futures=True)

    def _record(self, phase: str) -> tuple[str, list[Point]]:
        trial, failure = self._trial(phase, phase, None)
        if failure:
            msg = f"phase {phase} fails without a fault: {failure}"
            raise Violation(msg)
        return phase, trial.points

    def _try(self, case: Case) -> Outcome:
        for _ in range(_ATTEMPTS):
            trial, failure = self._trial(case.name, case.point.phase, case)
            reached = trial.injected.is_set()
            if failure:
                command = f"python -m tests.crash faults --seed {self._seed}"
                text = (
                    f"FAILED {describe(case)}\n"
                    f"  {'' if reached else 'before the fault: '}{failure}\n"
                    f"  again: {command} --only {case.name}"
                )
                return Outcome(case, reached, text)
            if reached:
                break
        return Outcome(case, reached)

    def _trial(self, name: str, phase: str, case: Case | None) -> tuple[Trial, str]:
        logs = self._logs / name.replace("/", "-")
        logs.mkdir(parents=True)
        with new_database(self._postgres) as url:
            trial = Trial(url, logs, self._seed, phase, case)
            try:
                trial.run()
            except (Violation, *NO_REPLY) as violation:
                return trial, f"{violation}\n  logs: {logs}"
        shutil.rmtree(logs)
        return trial, ""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *details: object) -> None:
        self._postgres.__exit__(*details)


def describe(case: Case) -> str:
    return f"{case.name}  {case.point.statement[:70]}"


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.epilog = "Faults: " + "; ".join(f"{k}: {v}" for k, v in FAULTS.items()) + "."
    parser.add_argument(
        "--seed", type=int, default=0, help="of data, faults and sample"
    )
    parser.add_argument("--sample", type=int, metavar="N", help="run only N cases")
    parser.add_argument(
        "--only",
        action="append",
        metavar="PATTERN",
        help="cases by name, PHASE/SERVER/STATEMENT/OCCURRENCE/MESSAGE/FAULT, as in"
        f" 'kill/*/freeze'; may be repeated. Phases: {', '.join(PHASES)}",
    )
    parser.add_argument(
        "--every-fault",
        action="store_true",
        help="all faults at each message, not one; implied by --sample and --only",
    )
    parser.add_argument("--list", action="store_true", help="print cases, run none")
    parser.add_argument("--jobs", type=int, default=JOBS, help="cases at a time")


def main(options: argparse.Namespace) -> int:
    patterns = options.only or ["*"]
    phases = [p for p in PHASES if _matches(p, [x.split("/")[0] for x in patterns])]
    logs = Path(tempfile.mkdtemp(prefix="felixresp-faults-"))
    with Runner(logs, options.seed, options.jobs) as runner:
        try:
            points = runner.discover(phases)
        except Violation as violation:
            print(violation)
            return 1
        cases = _choose(points, options)
        print(f"{len(cases)} cases; the phases have {len(points)} points", flush=True)
        if options.list or not cases:
            print("\n".join(map(describe, cases)) or "--list shows the names of cases")
            succeeded = bool(cases)
        else:
            succeeded = _report(runner.run(cases))
    if not any(logs.iterdir()):
        logs.rmdir()
    return 0 if succeeded else 1


def _choose(points: Sequence[Point], options: argparse.Namespace) -> list[Case]:
    if not (options.every_fault or options.only or options.sample):
        return one_fault_each(points, options.seed)
    cases = [c for c in every_fault(points) if _matches(c.name, options.only or ["*"])]
    return sample(cases, options.sample, options.seed) if options.sample else cases


def _matches(name: str, patterns: Sequence[str]) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns)


def _report(outcomes: Iterable[Outcome]) -> bool:
    passed = failed = missed = 0
    for done, outcome in enumerate(outcomes, 1):
        if outcome.failure:
            failed += 1
            print(outcome.failure, flush=True)
        elif outcome.reached:
            passed += 1
        else:
            missed += 1
            print(f"not reached: {describe(outcome.case)}", flush=True)
        if done % 100 == 0:
            print(f"{done} cases done", flush=True)
    print(f"{passed} passed, {failed} failed, {missed} not reached")
    return bool(passed) and not failed
