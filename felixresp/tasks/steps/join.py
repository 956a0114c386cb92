"""A parent's side of a join: collect the outcomes of its children."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator, Sequence
from typing import Any

from felixresp.client.cancelling import UNFINISHED, read_jobs
from felixresp.client.descendants import is_any_unfinished
from felixresp.client.round_trips import Command, ask
from felixresp.client.step_format import (
    KEEP_MS,
    children,
    error_record,
    is_error,
    join_key,
    keep,
)
from felixresp.job_format import GROUP, result_key, status_of
from felixresp.tasks.errors import ChildFailed, JobFailed, Suspended
from felixresp.tasks.steps import attempts
from felixresp.tasks.steps.api import JoinOptions
from felixresp.tasks.steps.children import Children
from felixresp.tasks.steps.failures.records import exception_of
from felixresp.tasks.steps.matching import begin_join
from felixresp.tasks.steps.memory import Memory
from felixresp.worker.failures import warn

_PAGE = 1000  # Outcomes in one command.
# A parent looks for vanished children after as long as it has waited.
_LOOK_MIN_S, _LOOK_MAX_S = 10, 3600
_RERUN_MAX_S = 60  # Between looks at a failed child that runs again.
_MOVED = "{}"  # Stands for an outcome that is in the job's own hash now.


class Join:
    def __init__(self, memory: Memory, name: str, children: Children) -> None:
        self._memory, self._name = memory, name
        self._children, self._calls = children, children.calls
        self._key = join_key(memory.stream, memory.job_id, name)
        self._failures: dict[int, str] = {}  # The failed children's outcomes.
        self._waited_s = 0.0

    def results(self, options: JoinOptions) -> list[Any]:
        """Return the results. Raises Suspended until every child has ended, and then
        perhaps ChildFailed."""
        memory, name = self._memory, self._name
        began_s = begin_join(memory, name, self._calls, is_single=options.is_single)
        self._waited_s = time.time() - began_s
        self._children.return_exceptions = options.return_exceptions
        pages = [f"results:{name}:{at}" for at in range(0, len(self._calls), _PAGE)]
        if (record := memory.fields.get(f"step:{name}")) is None:
            records = self._collect(self._waited_s)
            self._failures = {at: records[at] for at in _failed(records)}
            if self._failures and not options.return_exceptions:
                raise self._child_failed()
            self.confirm_failure()
            self._move(records, pages)
        elif is_error(record):
            raise exception_of(name, json.loads(record))
        stored = (one for field in pages for one in json.loads(memory.fields[field]))
        return [
            JobFailed(one["error"])
            if "error" in one
            else call.task.codec.decode_result(one)
            for call, one in zip(self._calls, stored, strict=True)
        ]

    def _collect(self, waited_s: float) -> list[str]:
        memory, count = self._memory, len(self._calls)
        known = {
            at: (stream, id_) for at, stream, id_ in children(memory.fields, self._name)
        }
        if f"failed:{self._name}" in memory.fields:  # It has been redriven.
            records = self._read(range(count))
            if None in records:  # By hand. Some children may have failed once more.
                memory.write(*self._forgetting(_failed(records)))
            self._look_after(known, waited_s, retry=True)
        elif len(known) == count:
            self._look_after(known, waited_s, retry=False)
        enqueued = {at for at, _, _ in children(memory.fields, self._name)}
        self._children.enqueue(
            [at for at in range(count) if at not in enqueued], waited_s
        )
        (ended,) = memory.run(ask(("HLEN", self._key)))
        if ended >= count:
            records = self._read(range(count))
            if (ended := count - records.count(None)) == count:
                return records
        msg = f"waiting for {self._name}: {ended} of {count} have ended"
        raise Suspended(
            msg,
            min(max(waited_s, _LOOK_MIN_S), _LOOK_MAX_S),
            keys=[self._key],
        )

    def _read(self, positions: Sequence[int]) -> list[Any]:
        reads = (ask(("HMGET", self._key, *page)) for page in _pages(positions))
        return [record for read in reads for record in self._memory.run(read)[0]]

    def _move(self, records: list[str], pages: list[str]) -> None:
        """End the join. Each page of outcomes leaves its hash as it enters the job's,
        so that they never take the memory twice."""
        memory = self._memory
        for field, positions in zip(pages, _pages(range(len(records))), strict=True):
            text = f"[{','.join(records[at] for at in positions)}]"
            moved = [word for at in positions for word in (at, _MOVED)]
            memory.remember(field, text, ("HSET", self._key, *moved), *keep(self._key))
        progress = attempts.note_success(memory, self._name)
        memory.remember(f"step:{self._name}", "", ("DEL", self._key), *progress)

    # --- failed children

    def _child_failed(self) -> ChildFailed:
        at, record = next(iter(self._failures.items()))
        task, child = self._calls[at].message.task, self._children.child_id(at)
        first, _, trace = json.loads(record)["error"].partition("\n")
        error = ChildFailed(
            f"{len(self._failures)} of {len(self._calls)} jobs of the step {self._name}"
            f" failed; the first is {task} {child}: {first}"
        )
        if trace:
            error.add_note(trace)
        return error

    def confirm_failure(self) -> None:
        """Raise Suspended if a failed child has been redriven: it may still succeed, so
        its parent must not undo anything yet."""
        if not self._failures:
            return
        sent = children(self._memory.fields, self._name)
        places = [(stream, id_) for at, stream, id_ in sent if at in self._failures]
        reason = f"waiting for {self._name}: a failed child runs again"
        if self._memory.run(is_any_unfinished(places)):
            # No wake-up comes if it has only reported, and is yet to be settled.
            delay_s = min(max(self._waited_s / 10, 0.1), _RERUN_MAX_S)
            raise Suspended(reason, delay_s, keys=[self._key])
        if self._read(list(self._failures)) != list(self._failures.values()):
            raise Suspended(reason)

    def dead_letter(self, error: Exception) -> Suspended:
        """Return the end of a run that has not handled its ChildFailed."""
        pages = list(_pages(list(self._failures)))
        return Suspended(
            f"waiting for {self._name}",
            error=error,
            keys=[self._key],
            reads=[("HMGET", self._key, *page) for page in pages],
            replies=[[self._failures[at] for at in page] for page in pages],
            writes=self._reopening(list(self._failures)),
        )

    def retrying(self) -> list[Command]:
        """Return the commands after which the next run retries the failed children."""
        return self._reopening(_failed(self._read(range(len(self._calls)))))

    def _reopening(self, failed: list[int]) -> list[Command]:
        """Forget the failures, so that the join is complete when the last of these
        children has been redriven."""
        flag = "HSET", self._memory.key, f"failed:{self._name}", 1
        return [flag, *self._forgetting(failed)]

    def _forgetting(self, positions: list[int]) -> list[Command]:
        return [("HDEL", self._key, *page) for page in _pages(positions)]

    # --- children without an outcome

    def _look_after(
        self, places: dict[int, tuple[str, str]], waited_s: float, *, retry: bool
    ) -> None:
        """A child reports before it is settled. One that is over without an outcome has
        been removed by hand, or has failed before this job was redriven."""
        memory, states = self._memory, set()
        (ended,) = memory.run(ask(("HKEYS", self._key)))
        for page in _pages(sorted(places.keys() - set(map(int, ended)))):
            jobs = memory.run(read_jobs([places[at] for at in page]))
            found = zip(page, (job.get("state") for job in jobs), strict=True)
            over = {}
            for at, state in found:
                states.add(state)
                if state not in UNFINISHED:
                    over[at] = state == "dead"
            if over:
                self._settle(over, places, retry=retry)
            elif not retry:  # The end is far, and a later look will find the rest.
                break
        if retry:
            flag = f"failed:{self._name}"
            result = result_key(memory.stream, memory.job_id)
            (old,) = memory.run(ask(("GET", result)))
            has_failed = status_of(old or "") == "FAILED"  # A cancel may come any time.
            outdated = [("DELEX", result, "IFEQ", old)] if has_failed else []
            memory.write(("HDEL", memory.key, flag), *outdated)
        if states == {"waiting"} and waited_s >= _LOOK_MAX_S:
            text = "no child in step %r of job %s has started: does a worker serve it?"
            warn(text, self._name, memory.job_id)

    def _settle(
        self, over: dict[int, bool], places: dict[int, tuple[str, str]], *, retry: bool
    ) -> None:
        """``over`` tells for each whether it is a dead letter."""
        memory = self._memory
        # A worker of 0.3.0 does not report, but it stores a result.
        keys = {
            at: result_key(places[at][0], self._children.child_id(at)) for at in over
        }
        results = memory.run(ask(*(("GET", key) for key in keys.values())))
        writes: list[Command] = []
        redrives: list[Command] = []
        again = {}
        for at, text, record in zip(over, results, self._read(list(over)), strict=True):
            result = json.loads(text or "{}")
            if record:
                continue
            if result.pop("status", "") == "SUCCESSFUL":
                writes.append(("HSET", self._key, at, json.dumps(result)))
            elif not retry:
                how = "made a dead letter by hand" if over[at] else "deleted"
                reason = result.get("error") or f"the job was cancelled or {how}"
                writes.append(("HSETNX", self._key, at, error_record(reason)))
            elif over[at]:
                redrives.append(
                    ("XDLQ", "REDRIVE", places[at][0], GROUP, places[at][1])
                )
            else:
                again[at] = places[at][1]
                redrives.append(("DEL", keys[at]))  # It may say CANCELLED.
        memory.write(*writes, ("PEXPIRE", self._key, KEEP_MS))
        memory.run(ask(*redrives))
        self._children.enqueue(list(again), 0, again)


def _failed(records: list[str]) -> list[int]:
    return [at for at, record in enumerate(records) if record and is_error(record)]


def _pages(items: Sequence[Any]) -> Iterator[Sequence[Any]]:
    return (items[at : at + _PAGE] for at in range(0, len(items), _PAGE))
