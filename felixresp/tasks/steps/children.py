"""Enqueue the children of a join, each once."""

from __future__ import annotations

import json
from contextlib import ExitStack
from dataclasses import replace
from hashlib import blake2b
from typing import TYPE_CHECKING, Any

from felixresp.client.partitions import partition_for
from felixresp.client.round_trips import Command
from felixresp.client.step_format import (
    SENT_BATCH,
    Parent,
    join_key,
)
from felixresp.job_format import time_of
from felixresp.tasks import hooks, producer
from felixresp.tasks.errors import StepError, Suspended
from felixresp.tasks.message import PRIORITY_MAX, Message
from felixresp.tasks.steps.checks import checked_calls
from felixresp.tasks.steps.memory import Memory
from felixresp.worker.client import is_full

if TYPE_CHECKING:
    from felixresp.tasks.app import App
    from felixresp.tasks.task import Call

_FULL_MAX_S = 10  # The longest pause while there is no room.
_PRODUCERS = 256  # The server remembers the last 100 jobs of each.


class Children:
    def __init__(
        self,
        app: App,
        memory: Memory,
        name: str,
        calls: list[Call[Any]],
        parent: Message,
        loop: hooks.Loop,
    ) -> None:
        """Check the calls. ``loop`` is for async enqueue hooks."""
        self.calls = calls
        self.return_exceptions = False
        self._app, self._memory, self._name = app, memory, name
        self._parent, self._loop = parent, loop
        above = Parent.read(parent.parent)
        self._held = above.keys if above else ()
        self._held += ((parent.queue, parent.key),) if parent.key else ()
        for call in checked_calls(name, calls, self._held):
            if call.task.app.url != app.url:
                msg = f"the step {name!r} has a child whose App has another server"
                raise StepError(msg)

    def enqueue(
        self, positions: list[int], waited_s: float, old: dict[int, str] | None = None
    ) -> None:
        """``old`` has the entry IDs that these children had before."""
        batches: dict[int, list[int]] = {}
        for at in positions:
            batches.setdefault(at - at % SENT_BATCH, []).append(at)
        for start, batch in batches.items():
            field = f"sent:{self._name}:{start}"
            size = min(SENT_BATCH, len(self.calls) - start)
            sent = json.loads(self._memory.fields.get(field, "[]")) or [None] * size
            full = ""
            for at, (stream, reply) in self._add(batch, old or {}).items():
                if str(reply).startswith("FULL"):
                    full = f"{stream} is at its max_backlog"
                elif is_full(reply):
                    full = f"the server has no memory for more jobs in {stream}"
                elif isinstance(reply, Exception):
                    with producer.explained(self.calls[at].task.queue):
                        raise reply
                sent[at - start] = [stream, reply] if isinstance(reply, str) else None
            self._memory.store(field, json.dumps(sent, separators=(",", ":")))
            if full:  # To wait here would take a slot from the jobs that make room.
                reason = f"waiting for {self._name}: {full}"
                delay_s = min(max(waited_s / 10, 1), _FULL_MAX_S)
                key = join_key(self._memory.stream, self._memory.job_id, self._name)
                raise Suspended(reason, delay_s, keys=[key], is_backpressure=True)

    def _add(self, batch: list[int], old: dict[int, str]) -> dict[int, tuple[str, Any]]:
        """Return each child's stream, and the reply of its XADD."""
        adds: dict[int, Command] = {}
        with ExitStack() as stack:
            for at in batch:
                message, queue = self._message(at), self.calls[at].task.queue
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
                    producer.set_up(self._app.server, self.calls[at].task.queue, stream)
        pairs = zip(order, replies, strict=True)
        return {at: (str(adds[at][1]), reply) for at, reply in pairs}

    def _message(self, at: int) -> Message:
        memory, message = self._memory, self.calls[at].message
        own = memory.stream, memory.job_id, memory.entry_id
        place = self._name, at, len(self.calls)
        parent = Parent(*own, *place, self._held, self.return_exceptions).text()
        headers = dict(message.headers)
        return replace(
            message,
            id=self.child_id(at),
            parent=parent,
            headers=headers,
            priority=self._priority(message),
        )

    def _priority(self, child: Message) -> str:
        """Put a child before its parent's equals, so that started workflows finish
        before new ones fill the memory. With a key it would overtake the key's jobs."""
        if child.priority or child.key or child.queue != self._parent.queue:
            return child.priority
        try:
            above = int(self._parent.priority) + 1
        except ValueError:  # The server takes that for 0.
            above = 1
        return str(min(above, PRIORITY_MAX)) if above > 0 else ""

    def child_id(self, at: int) -> str:
        """The same in every run. It begins with the time of the parent's ID."""
        parent = self._memory.job_id
        parts = [self._memory.stream, parent, self._name, at]
        if restart := self._memory.fields.get("restart"):  # A redrive from the start.
            parts.append(restart)
        text = json.dumps(parts).encode()
        return f"{time_of(parent):012x}{blake2b(text, digest_size=10).hexdigest()}"
