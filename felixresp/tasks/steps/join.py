"""A parent's side of a join: enqueue the children, and collect their outcomes."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from hashlib import blake2b
from typing import TYPE_CHECKING, Any

from felixresp.client.cancelling import UNFINISHED, read_jobs
from felixresp.client.partitions import partition_for
from felixresp.client.round_trips import Command, ask
from felixresp.client.step_format import (
    KEEP_MS,
    SENT_BATCH,
    Parent,
    children,
    error_record,
    is_error,
    join_key,
)
from felixresp.job_format import GROUP, result_key, time_of
from felixresp.tasks import hooks, producer
from felixresp.tasks.errors import ChildFailed, JobFailed, Suspended
from felixresp.tasks.message import Message
from felixresp.tasks.steps.memory import Memory
from felixresp.worker.client import is_full
from felixresp.worker.failures import warn

if TYPE_CHECKING:
    from felixresp.tasks.app import App
    from felixresp.tasks.task import Call

_PAGE = 1000  # Outcomes in one command.
# A parent looks for vanished children after as long as it has waited.
_LOOK_MIN_S, _LOOK_MAX_S = 10, 3600
_PRODUCERS = 256  # The server remembers the last 100 jobs of each.


class Join:
    def __init__(
        self,
        app: App,
        memory: Memory,
        name: str,
        calls: list[Call[Any]],
        held: tuple[tuple[str, str], ...],
        loop: hooks.Loop,
    ) -> None:
        """``held`` is for ``Parent.keys``, and ``loop`` for async enqueue hooks."""
        self._app, self._memory, self._name = app, memory, name
        self._calls, self._held, self._loop = calls, held, loop
        self._return_exceptions = False
        self._key = join_key(memory.stream, memory.job_id, name)

    def results(self, began_s: float, return_exceptions: bool) -> list[Any]:
        """Raises Suspended until every child has ended."""
        memory, name = self._memory, self._name
        self._return_exceptions = return_exceptions
        pages = [f"results:{name}:{at}" for at in range(0, len(self._calls), _PAGE)]
        if f"step:{name}" not in memory.fields:
            records = self._collect(time.time() - began_s)
            if not return_exceptions:
                self._raise_failures(records)
            for field, page in zip(pages, _pages(records), strict=True):
                memory.remember(field, f"[{','.join(page)}]")
            memory.remember(f"step:{name}", "", ("DEL", self._key))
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
        self._enqueue([at for at in range(count) if at not in enqueued], waited_s)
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

    def _raise_failures(self, records: list[str]) -> None:
        """Forget them, so that the join is complete when the last has been redriven."""
        if not (failed := _failed(records)):
            return
        task, child = self._calls[failed[0]].message.task, self._child_id(failed[0])
        text = json.loads(records[failed[0]])["error"]
        first, _, trace = text.partition("\n")
        error = ChildFailed(
            f"{len(failed)} of {len(records)} jobs of the step {self._name} failed;"
            f" the first is {task} {child}: {first}"
        )
        if trace:
            error.add_note(trace)
        flag = "HSET", self._memory.key, f"failed:{self._name}", 1
        msg = f"waiting for {self._name}"
        raise Suspended(
            msg,
            error=error,
            keys=[self._key],
            reads=[("HMGET", self._key, *page) for page in _pages(failed)],
            replies=[[records[at] for at in page] for page in _pages(failed)],
            writes=[flag, *self._forgetting(failed)],
        )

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
            memory.write(("HDEL", memory.key, flag), ("DEL", result))
        if states == {"waiting"} and waited_s >= _LOOK_MAX_S:
            text = "no child in step %r of job %s has started: does a worker serve it?"
            warn(text, self._name, memory.job_id)

    def _settle(
        self, over: dict[int, bool], places: dict[int, tuple[str, str]], *, retry: bool
    ) -> None:
        """``over`` tells for each whether it is a dead letter."""
        memory = self._memory
        # A worker of 0.3.0 does not report, but it stores a result.
        keys = {at: result_key(places[at][0], self._child_id(at)) for at in over}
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
        self._enqueue(list(again), 0, again)

    # --- enqueueing

    def _enqueue(
        self, positions: list[int], waited_s: float, old: dict[int, str] | None = None
    ) -> None:
        """``old`` has the entry IDs that these children had before."""
        batches: dict[int, list[int]] = {}
        for at in positions:
            batches.setdefault(at - at % SENT_BATCH, []).append(at)
        for start, batch in batches.items():
            field = f"sent:{self._name}:{start}"
            size = min(SENT_BATCH, len(self._calls) - start)
            sent = json.loads(self._memory.fields.get(field, "[]")) or [None] * size
            full = ""
            for at, (stream, reply) in self._add(batch, old or {}).items():
                if str(reply).startswith("FULL"):
                    full = f"{stream} is at its max_backlog"
                elif is_full(reply):
                    full = f"the server has no memory for more jobs in {stream}"
                elif isinstance(reply, Exception):
                    with producer.explained(self._calls[at].task.queue):
                        raise reply
                sent[at - start] = [stream, reply] if isinstance(reply, str) else None
            self._memory.store(field, json.dumps(sent, separators=(",", ":")))
            if full:  # To wait here would take a slot from the jobs that make room.
                reason = f"waiting for {self._name}: {full}"
                delay_s = min(max(waited_s / 10, 1), _LOOK_MIN_S)
                raise Suspended(reason, delay_s, keys=[self._key], is_backpressure=True)

    def _add(self, batch: list[int], old: dict[int, str]) -> dict[int, tuple[str, Any]]:
        """Return each child's stream, and the reply of its XADD."""
        adds: dict[int, Command] = {}
        with ExitStack() as stack:
            for at in batch:
                message, queue = self._message(at), self._calls[at].task.queue
                hooks.enter(stack, self._app.enqueue_hooks, message, self._loop)
                together = message.key or message.id  # The same in a resend.
                stream = partition_for(queue.name, queue.partitions, together)
                name = f"steps:{int(message.id[-4:], 16) % _PRODUCERS}"
                once = f"{message.id}:{self._memory.entry_id}:{old.get(at, '')}"
                add = "XADD", stream, "NOMKSTREAM", "IDMP", name, once, "*"
                adds[at] = *add, *message.fields()
            order = sorted(adds, key=lambda at: adds[at][1])  # A commit for each shard.
            commands = [adds[at] for at in order]
            while None in (replies := self._memory.send(commands, needs_room=False)):
                pairs = zip(order, replies, strict=True)
                missing = {str(adds[at][1]): at for at, one in pairs if one is None}
                for stream, at in missing.items():
                    producer.set_up(
                        self._app.server, self._calls[at].task.queue, stream
                    )
        pairs = zip(order, replies, strict=True)
        return {at: (str(adds[at][1]), reply) for at, reply in pairs}

    def _message(self, at: int) -> Message:
        memory, message = self._memory, self._calls[at].message
        own = memory.stream, memory.job_id, memory.entry_id
        place = self._name, at, len(self._calls)
        parent = Parent(*own, *place, self._held, self._return_exceptions).text()
        headers = dict(message.headers)
        return replace(message, id=self._child_id(at), parent=parent, headers=headers)

    def _child_id(self, at: int) -> str:
        """The same in every run. It begins with the time of the parent's ID."""
        parent = self._memory.job_id
        parts = [self._memory.stream, parent, self._name, at]
        if restart := self._memory.fields.get("restart"):  # A redrive from the start.
            parts.append(restart)
        text = json.dumps(parts).encode()
        return f"{time_of(parent):012x}{blake2b(text, digest_size=10).hexdigest()}"


def _failed(records: list[str]) -> list[int]:
    return [at for at, record in enumerate(records) if record and is_error(record)]


def _pages(items: Sequence[Any]) -> Iterator[Sequence[Any]]:
    return (items[at : at + _PAGE] for at in range(0, len(items), _PAGE))
