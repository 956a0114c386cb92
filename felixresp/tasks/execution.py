"""One attempt of a job: call its task, and choose the commands that settle it.

No I/O happens here, so the worker and the test helper share every decision.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import math
import random
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal

from felixresp.tasks.errors import (
    YEAR_S,
    Retry,
    SerializationError,
    UnknownTask,
    WorkerLost,
)
from felixresp.tasks.job import JobStatus, store_result
from felixresp.tasks.message import Message, TaskContext
from felixresp.tasks.producer import fields_of
from felixresp.tasks.queues import GROUP, Command, name_fields
from felixresp.tasks.retries import Backoff
from felixresp.worker.failures import Failure, warn

if TYPE_CHECKING:
    from felixresp.tasks.app import App
    from felixresp.tasks.task import Task

_UNKNOWN_MAX_S = 86_400  # How long a job waits for a worker that knows its task.
_ORPHAN_TTL_S = 3600  # The result of a job without a task.


@dataclass(frozen=True, slots=True)
class Delivery:
    """An element of XPOLL's reply."""

    queue: str
    stream: str
    entry_id: str
    fields: Mapping[str, str]
    attempt: int
    receipt: str
    last_reason: str

    @classmethod
    def read(cls, queue: str, stream: str, element: list[Any]) -> Delivery:
        entry_id, words, info = element
        fields, claim = fields_of(words), fields_of(info)
        attempt, reason = int(claim["attempts"]), claim["last-reason"]
        return cls(queue, stream, entry_id, fields, attempt, claim["receipt"], reason)


@dataclass(frozen=True, slots=True)
class Settlement:
    """``commands`` go out in order on one connection, and are safe to resend.

    A postponed job has not run, and has used no attempt.
    """

    outcome: Literal["done", "retry", "dead", "postponed"]
    commands: list[Command]
    failure: Failure | None = None
    delay_s: float = 0


class Run:
    """Settle ``refusal`` if it is set. Otherwise use ``call()`` or ``acall()``."""

    def __init__(self, app: App, delivery: Delivery) -> None:
        self.delivery = delivery
        self.message = Message.read(delivery.queue, delivery.entry_id, delivery.fields)
        self.task: Task[..., Any] | None = app.find_task(self.message.task)
        self.timeout = self.task.timeout if self.task else None
        self.is_async = bool(self.task and inspect.iscoroutinefunction(self.task.func))
        self._app = app
        self._args: list[Any] = []
        self._kwargs: dict[str, Any] = {}
        self.refusal = self._check()

    def call(self) -> Settlement:
        """Run a plain function in this thread. Raises nothing."""
        assert self.task is not None
        try:
            with self._context():
                value = self.task.func(*self._args, **self._kwargs)
                if inspect.iscoroutine(value):  # A plain decorator hid ``async``.
                    value = asyncio.run(value)
                return self._succeeded(value)
            return self._succeeded(None)  # A hook has suppressed the exception.
        except BaseException as error:
            return self.failed(error)

    async def acall(self) -> Settlement:
        """Run an ``async`` function. Raises nothing, even if it is cancelled."""
        assert self.task is not None
        try:
            with self._context():
                value = await self.task.func(*self._args, **self._kwargs)
                return self._succeeded(value)
            return self._succeeded(None)
        except BaseException as error:
            return self.failed(error)

    def failed(self, error: BaseException) -> Settlement:
        """Apply the retry policy, also to a timeout or the death of a process."""
        assert self.task is not None
        failure, attempt = Failure(error), self.delivery.attempt
        if self.task.gives_up(failure, attempt):
            return self._dead(failure)
        delay_s = error.after if isinstance(error, Retry) else None
        if delay_s is None:
            delay_s = self._backoff(self.task, attempt)
        return Settlement(
            "retry", [self.nack("FAIL", failure, delay_s)], failure, delay_s
        )

    def _check(self) -> Settlement | None:
        message, task = self.message, self.task
        enqueued_ms = int(self.delivery.entry_id.partition("-")[0])
        due = message.run_after
        if (
            due.isascii()
            and due.isdigit()
            and len(due) <= 13
            and int(due) > enqueued_ms
        ):
            return self._reschedule()
        if not message.task:
            return self._dead(
                Failure(SerializationError("the entry has no field task"))
            )
        if task is None:
            return self._unknown(time.time() - enqueued_ms / 1000)
        if 0 < task.max_attempts < self.delivery.attempt:
            lost = WorkerLost("the worker died or lost its claim in the last attempt")
            return self._dead(Failure(lost), "RETRYCOUNT", task.max_attempts)
        return self._decode(task)

    def _decode(self, task: Task[..., Any]) -> Settlement | None:
        message = self.message
        try:
            self._args, self._kwargs = task.codec.decode_call(
                message.args, message.kwargs
            )
        except SerializationError as error:
            return self._dead(Failure(error.with_traceback(None)))
        except Exception as error:  # Raised by a validator of the application.
            return self.failed(error)
        return None

    def _reschedule(self) -> Settlement:
        """The producer added a delayed job to a stream that had no due field yet."""
        stream, receipt = self.delivery.stream, self.delivery.receipt
        fields = self.message.fields()
        again = "XACKADD", stream, GROUP, receipt, stream, *fields
        return Settlement("postponed", [name_fields(stream), again])

    def _unknown(self, age_s: float) -> Settlement:
        name = self.message.task
        failure = Failure(UnknownTask(f"this worker has no task {name}"))
        if age_s > _UNKNOWN_MAX_S:
            return self._dead(failure)
        delay_s = min(max(age_s / 10, 1), 60) * random.uniform(0.8, 1)
        nack = self.nack("SILENT", failure, delay_s)
        return Settlement("postponed", [nack], failure, delay_s)

    @contextmanager
    def _context(self) -> Iterator[None]:
        claim = self.delivery
        job = TaskContext(
            self.message.id, claim.attempt, claim.last_reason, claim.queue
        )
        with job, ExitStack() as hooks:
            for hook in self._app.run_hooks:
                hooks.enter_context(hook(self.message))
            yield

    def _succeeded(self, value: object) -> Settlement:
        assert self.task is not None
        try:
            text = self.task.codec.encode_result(value) if self.task.result_ttl else ""
        except SerializationError as error:  # A retry would repeat the task's effects.
            return self._dead(Failure(error.with_traceback(None)))
        # By ID, not by receipt: the work is done even if the claim expired.
        ack = "XACK", self.delivery.stream, GROUP, self.delivery.entry_id
        return Settlement("done", [*self._result(JobStatus.SUCCESSFUL, text), ack])

    def _dead(self, failure: Failure, *options: str | int) -> Settlement:
        result = self._result(JobStatus.FAILED, json.dumps(failure.reason.decode()))
        nack = *self.nack("FATAL", failure), *options
        return Settlement("dead", [*result, nack], failure)

    def _result(self, status: JobStatus, text: str) -> list[Command]:
        ttl_s = self.task.result_ttl if self.task else _ORPHAN_TTL_S
        own = store_result(self.delivery.stream, self.message.id, ttl_s, status, text)
        return own + self._app.result_commands(self.message, ttl_s)

    def nack(
        self, mode: str, failure: Failure, delay_s: float | None = None
    ) -> Command:
        delay = () if delay_s is None else ("DELAY", math.ceil(delay_s * 1000))
        claim = self.delivery.stream, GROUP, mode, "IDS", 1, self.delivery.receipt
        return "XNACK", *claim, *delay, "REASON", failure.reason

    def _backoff(self, task: Task[..., Any], attempt: int) -> float:
        try:
            return min(max(0.0, float(task.backoff(attempt))), YEAR_S)
        except Exception as error:
            warn("the backoff of %s raised %r: using the default", task.name, error)
            return Backoff()(attempt)
