"""Run a program on a real server, with random faults, and record its history.

The driver is the worker, the clock, the operator, and the services that steps call. It
runs one job at a time in this process, so a seed gives the same history each time.
Nothing wakes a join but its children: a lost wake-up leaves the job unfinished.

One known limit is left out. If a parent is both cancelled and killed before it has
stored which children it has enqueued, nothing cancels those children.
"""

from __future__ import annotations

import asyncio
import json
import math
import re
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from random import Random
from unittest.mock import patch

from felixresp.client.round_trips import Command, raise_first_error, run_trips
from felixresp.client.step_format import Parent, steps_key
from felixresp.client.waking import send_reports
from felixresp.job_format import GROUP
from felixresp.tasks import App, ChildFailed, Retry, connection, current_job
from felixresp.tasks.errors import WorkerLost
from felixresp.tasks.execution import Delivery, Ending, Run, Settlement
from tests.tasks.steps.conftest import Queues
from tests.tasks.steps.model.generator import HOUR_S, Program
from tests.tasks.steps.model.history import (
    ROOT,
    Cancelled,
    Declined,
    Done,
    Effect,
    Event,
    Failed,
    Idle,
    Killed,
    Started,
    Unavailable,
    Waiting,
)

_RUNS_MAX = 2000
_KILLS_MAX = 6
_WAIT_NAME = re.compile(r"(sleep|signal|timeout)\d[-\d]*")


class _ProcessGone(BaseException):
    """A task may catch this, but its run has no further request or effect."""


@dataclass
class _Process:
    """The worker during one run."""

    job: str
    last_step: str | None = None
    is_killed: bool = False
    is_enqueueing: bool = False  # It has children that a cancel cannot find.


class Driver:
    def __init__(self, app: App, program: Program, random: Random) -> None:
        self.history: list[Event] = []
        self._app, self._queues, self._random = app, Queues(app), random
        self._first_task = program.load(
            task=partial(app.task, backoff=lambda _: 0),
            current_job=current_job,
            Retry=Retry,
            ChildFailed=ChildFailed,
            Cleanup=nullcontext,
            effect=self._effect,
            aeffect=self._aeffect,
        )
        self._failure_rate = random.choice([0.2, 0.4, 0.6])
        self._kill_rate = random.choice([0, 0.02, 0.04, 0.1])
        self._cancel_rate = random.choice([0, 0, 0, 0, 0.02])
        self._kills_left, self._runs_left = _KILLS_MAX, _RUNS_MAX
        self._is_repaired = self._is_cancelled = False
        self._is_hasty = random.random() < 0.5  # Redrives one child while others run.
        self._calls: Counter[str] = Counter()  # By step.
        self._failing_calls: dict[str, float] = {}  # How many of the first ones fail.
        self._skipped_s = 0
        self._process: _Process | None = None
        self._latest: dict[str, Run] = {}  # By job.
        self._later: list[Callable[[], object]] = []  # These happen in any order.

    def run(self) -> None:
        """Run the workflow to its end, with redrives if it fails."""
        real_time, real_round_trip = time.time, connection._round_trip

        def round_trip(link, commands):
            self._maybe_fault(f"before {' '.join(one[0] for one in commands)}")
            self._track_children(commands)
            return real_round_trip(link, list(map(_without_timer, commands)))

        self._queues.call("FLUSHALL")
        for queue in self._app.queues:
            self._app.set_up(queue)
        self._job = self._first_task.enqueue(ROOT)
        with (
            patch.object(connection, "_round_trip", round_trip),
            patch.object(time, "time", lambda: real_time() + self._skipped_s),
        ):
            self._operate()

    # --- the operator

    def _operate(self) -> None:
        status = self._work()
        for _ in range(2):
            if status == "FAILED":
                self._is_repaired = self._random.random() < 0.5
                self._cancel_rate = self._random.choice([0, 0, 0, 0.1])
                self._redrive(self._random.choice([[ROOT], self._causes(ROOT)]))
                status = self._work()
        self._is_repaired, self._kills_left = True, 0
        while status == "FAILED":
            calls = self._calls.total()
            self._redrive([ROOT])
            status = self._work()
            if status == "FAILED" and self._calls.total() == calls:
                self.history.append(Idle(status, None, is_last=True))
                break

    def _causes(self, job: str) -> list[str]:
        """Return the dead descendants for which a job is dead, or else that job."""
        causes = []
        for child, run in self._latest.items():
            if child.rpartition("/")[0] == job and self._is_dead(run.delivery):
                causes += self._causes(child) if self._join_has(child, "failed") else []
        return causes or [job]

    def _redrive_if_awaited(self, job: str) -> None:
        """Redrive a dead child, unless a join above it has ended."""
        child = job
        while child != ROOT:
            if self._join_has(child, "step") or not self._join_has(child, "began"):
                return
            child = child.rpartition("/")[0]
        if self._is_hasty:
            self._is_hasty = False
            self._redrive([job])

    def _join_has(self, child: str, field: str) -> bool:
        parent = Parent.read(self._latest[child].message.parent)
        key = steps_key(parent.stream, parent.job_id)
        return self._queues.call("HEXISTS", key, f"{field}:{parent.step}") == 1

    def _is_dead(self, job: Delivery) -> bool:
        return any(one["id"] == job.entry_id for one in self._queues.dead(job.stream))

    def _redrive(self, jobs: list[str]) -> None:
        for job in jobs:
            self.history.append(f"{job} is redriven")
            delivery = self._latest[job].delivery
            self._queues.redrive(delivery.stream, delivery.entry_id)

    # --- faults and effects

    def _track_children(self, commands: list[Command]) -> None:
        if not (process := self._process):
            return
        for name, *words in commands:
            if name == "XADD":
                process.is_enqueueing = True
            elif (
                name == "HSET"
                and str(words[1]).startswith("sent:")
                and not self._is_cancelled
            ):
                process.is_enqueueing = False

    def _maybe_cancel(self) -> None:
        if self._random.random() < self._cancel_rate:
            process, self._process = self._process, None  # These requests are not its.
            if self._job.cancel(any_state=True):
                self._is_cancelled = True
                self.history.append(Cancelled(process.job if process else None))
            self._process = process

    def _maybe_fault(self, where: str, weight: int = 1) -> None:
        if not (process := self._process):
            return
        if process.is_killed:
            raise _ProcessGone
        self._maybe_cancel()
        if process.is_enqueueing and self._cancel_rate:  # The known limit.
            return
        if self._kills_left and self._random.random() < weight * self._kill_rate:
            self._kills_left -= 1
            process.is_killed = True
            self.history.append(Killed(process.job, where, process.last_step))
            raise _ProcessGone

    def _effect(self, step: str, seen: list[str]) -> str:
        self._maybe_fault(f"before {step}")
        self._calls[step] += 1
        error = self._random.choice([Declined, Unavailable])
        error = error if self._fails(step) else None
        effect = Effect(step, self._calls[step], error, " ".join(seen))
        self.history.append(effect)
        self._process.last_step = step
        self._maybe_fault(f"after {step}")
        return effect.outcome()

    async def _aeffect(self, step: str, seen: list[str]) -> str:
        await asyncio.sleep(0)
        return self._effect(step, seen)

    def _fails(self, step: str) -> bool:
        if step not in self._failing_calls:
            is_faulty = self._random.random() < self._failure_rate
            calls = self._random.choice([1, 1, 2, math.inf])
            self._failing_calls[step] = calls if is_faulty else 0
        return not self._is_repaired and self._calls[step] <= self._failing_calls[step]

    # --- the worker

    def _work(self) -> str:
        """Run jobs until none is left, and return the status of the first."""
        while True:
            self._maybe_cancel()
            is_slow = self._later and self._random.random() < 0.3
            if not is_slow and (delivery := self._poll()):
                self._run(delivery)
            elif self._later:
                self._later.pop(self._random.randrange(len(self._later)))()
            else:
                break
        job = self._first_task.get_result(self._job.id)
        result = job.return_value if job.status == "SUCCESSFUL" else None
        self.history.append(Idle(job.status.value, result))
        for queue in self._app.queues:
            reasons = self._queues.reasons("SUSPENDED", queue)
            assert not reasons, f"jobs are left suspended: {reasons}"
        return job.status.value

    def _poll(self) -> Delivery | None:
        queues = list(self._app.queues)
        for queue in self._random.sample(queues, len(queues)):
            if reply := self._queues.call("XPOLL", queue, GROUP, "w", "COUNT", 1):
                return Delivery.read(queue, queue, reply[0])
        return None

    def _run(self, delivery: Delivery) -> None:
        self._runs_left -= 1
        assert self._runs_left, "the workflow does not end"
        run = Run(self._app, delivery, threading.Event())
        (job,) = json.loads(run.message.args)
        self.history.append(Started(job, delivery.attempt))
        self._latest[job] = run
        process = self._process = _Process(job)
        is_dead = False
        with suppress(_ProcessGone):
            ending = asyncio.run(run.acall()) if run.is_async else run.call()
            if not process.is_killed:
                is_dead = ending.outcome == "dead"
                self._record(job, run, ending)
                self._settle(delivery, ending.settlement)
                self._follow_up(job, ending)
        self._process = None
        if process.is_killed:
            self._later.append(partial(self._expire, delivery, uses_attempt=is_dead))

    def _record(self, job: str, run: Run, ending: Ending) -> None:
        failure, wait = ending.failure, ending.wait
        if failure and not isinstance(failure.error, WorkerLost):
            error, is_dead = type(failure.error).__name__, ending.outcome == "dead"
            self.history.append(Failed(job, error, run.delivery.attempt, is_dead))
        elif wait and (name := _WAIT_NAME.search(wait.reason)):
            self.history.append(Waiting(f"{job}/{name[0]}"))
            self._later.append(partial(self._end_wait, run, name[0]))
        elif wait:
            self.history.append(f"{job} is suspended: {wait}")
            if "a failed child runs again" in wait.reason:  # This join polls.
                self._later.append(partial(self._wake, run.delivery))

    def _follow_up(self, job: str, ending: Ending) -> None:
        if ending.outcome == "done":
            self.history.append(Done(job))
        elif ending.outcome == "dead" and self._is_hasty and job != ROOT:
            self._later.append(partial(self._redrive_if_awaited, job))

    def _settle(self, delivery: Delivery, settlement: Settlement) -> None:
        send = self._app.server.send
        if settlement.to_parent:
            run_trips(send_reports([settlement.to_parent]), send)
            self._maybe_fault("after its report to the parent", weight=10)
        raise_first_error(send([("MULTI",), *settlement.commands(delivery), ("EXEC",)]))

    # --- the clock

    def _expire(self, job: Delivery, *, uses_attempt: bool) -> None:
        """End the claim of a killed run. Only a run that had given up uses an attempt:
        a job that dies of kills alone has no counterpart in a plain function."""
        mode = "FAIL" if uses_attempt else "SILENT"
        nack = "XNACK", job.stream, GROUP, mode, "IDS", 1, job.receipt
        self._queues.call(*nack, "DELAY", 0)

    def _end_wait(self, run: Run, name: str) -> None:
        if name.startswith("signal"):
            run.task.get_result(run.message.id).signal(name, name)
            return
        self._skipped_s += HOUR_S + 1
        self._wake(run.delivery)

    def _wake(self, job: Delivery) -> None:
        self._app.server.send([("XJOB", "RUN", job.stream, GROUP, job.entry_id)])


def _without_timer(command: Command) -> Command:
    """Lengthen a suspension, so that the server's own clock never ends it."""
    if command[0] != "XNACK" or "SUSPEND" not in command:
        return command
    return command[0], *(
        HOUR_S * 1000 if before == "DELAY" and word else word
        for before, word in pairwise(command)
    )
