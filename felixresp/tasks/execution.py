"""One attempt of a job: call its task, and choose the commands that settle it.

The worker and the test helper share every decision. Only steps, the count of attempts,
and the check for a cancel before hooks talk to the server.
"""

from __future__ import annotations

import asyncio
import inspect
import math
import random
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import (
    AbstractContextManager,
    AsyncExitStack,
    ExitStack,
    contextmanager,
    nullcontext,
    suppress,
)
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from threading import Event
from typing import TYPE_CHECKING, Any, Literal

from redis.exceptions import RedisError

from felixresp.client.round_trips import Command, fields_of, run_trips
from felixresp.client.step_format import Parent, error_record
from felixresp.client.waking import Report, send_reports
from felixresp.job_format import (
    GROUP,
    RESULT_TTL_S,
    result_key,
    store_cancelled,
    store_failure,
    store_success,
)
from felixresp.tasks import hooks
from felixresp.tasks.connection import in_thread, until
from felixresp.tasks.errors import (
    YEAR_S,
    JobCancelled,
    JobExpired,
    Retry,
    SerializationError,
    Suspended,
    UnknownTask,
    WorkerLost,
    timed_out,
)
from felixresp.tasks.message import Message, TaskContext
from felixresp.tasks.queues import name_fields
from felixresp.tasks.retries import Backoff
from felixresp.tasks.steps import values
from felixresp.tasks.steps.attempts import AttemptCount
from felixresp.tasks.steps.concurrency import follow_asyncio_tasks
from felixresp.tasks.steps.failures.expiry import mark_dead_letter
from felixresp.tasks.steps.stored import StoredSteps
from felixresp.worker import CLAIM_MS
from felixresp.worker.consumer import Entry, nack_command
from felixresp.worker.failures import Failure, warn

if TYPE_CHECKING:
    from felixresp.tasks.app import App
    from felixresp.tasks.task import Task

_UNKNOWN_MAX_S = 86_400  # How long a job waits for a worker that knows its task.
_SPARE_S = 30  # For what is not the task's own work, such as hooks after its end.
_RETRY_MS = 1000
SHORT_RUN_S = 0.05  # A shorter run is not worth a request to check for a cancel.
_CHECK_S = 1.0  # The longest that this check delays the hooks.
_ANSWER_S = 0.2  # If a step's request takes longer, the task's timeout pauses.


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
    is_expired: bool = False
    claim_ms: int = CLAIM_MS  # Each write of a step extends the claim by this.

    @classmethod
    def read(cls, queue: str, stream: str, element: Entry) -> Delivery:
        entry_id, words, info = element
        fields, claim = fields_of(words), fields_of(info)
        attempt, reason = int(claim["attempts"]), claim["last-reason"]
        receipt, is_expired = claim["receipt"], bool(claim.get("expired"))
        return cls(
            queue, stream, entry_id, fields, attempt, receipt, reason, is_expired
        )


@dataclass(frozen=True, slots=True)
class Settlement:
    """``commands`` go out in order on one connection, and are safe to resend.

    A result comes first, and the ack or nack last.
    A postponed job has not run. Neither it nor a suspended one has used an attempt.
    """

    outcome: Literal[
        "done", "retry", "dead", "expired", "postponed", "suspended", "cancelled"
    ]
    commands: list[Command]
    failure: Failure | None = None
    delay_s: float = 0
    to_parent: Report | None = None  # It goes out before the commands.
    wait: Suspended | None = None


_plain_run: ContextVar[Run] = ContextVar("felixresp.tasks.run")


async def cancellable(work: Awaitable[object]) -> object:
    """For a plain task that runs an event loop of its own: a timeout or a shutdown
    cancels ``work`` before it kills the process."""
    run = _plain_run.get()
    run.inner = run.steps.main = asyncio.current_task()
    follow_asyncio_tasks()
    if run.on_inner_loop:
        run.on_inner_loop(run)
    try:
        return await work
    except asyncio.CancelledError as error:
        raise run.explained(error) from None
    finally:
        run.inner = None


@contextmanager
def untimed() -> Iterator[None]:
    """In a plain task: the block is not its own work, and spares its timeout."""
    run = _plain_run.get(None)
    before = run.untimed_until if run else 0
    try:
        if run:
            run.untimed_until = math.inf
        yield
    finally:
        if run:
            run.untimed_until = before


def is_cancelled() -> bool:
    """In a plain task: tell whether its job is cancelled."""
    run = _plain_run.get(None)
    if run and run.needs_cancel_check:
        with untimed():
            run.check_for_cancel()
    return run is not None and run.is_cancelled


def gives_up(error: BaseException) -> bool:
    """In a plain task: tell whether this error makes its job a dead letter."""
    run = _plain_run.get()
    with untimed():
        run.attempts.load()
    return run.gives_up(Failure(error))


def release_cancelled(stream: str, receipt: str) -> Command:
    """Return the nack that frees a cancelled job's key. It is neither a success nor a
    failure, and with RETRYCOUNT the run still counts for the rates."""
    return nack_command(stream, GROUP, "SILENT", receipt, "RETRYCOUNT", 0)


def ending_at_waits() -> AbstractContextManager[None]:
    """In a plain task that wraps the user's: see ``StoredSteps.__exit__``."""
    run = _plain_run.get(None)
    return run.steps if run else nullcontext()


async def _briefly(ask: Callable[[], None]) -> None:
    """Call this in a thread, or give up: in an outage, steps may have all threads."""
    with suppress(TimeoutError, asyncio.CancelledError):
        await asyncio.wait_for(in_thread(ask), _CHECK_S)


class Run:
    """Use ``acall()`` if ``is_async``, and else ``call()``. Both raise nothing."""

    def __init__(
        self,
        app: App,
        delivery: Delivery,
        shutdown: Event,
        error: Exception | None = None,
    ) -> None:
        """With ``error``, the attempt has been killed: only the hooks are left."""
        self.delivery = delivery
        self.message = Message.read(delivery.queue, delivery.entry_id, delivery.fields)
        self.task: Task[..., Any] | None = app.find_task(self.message.task)
        self.is_timed_out = False  # Each says why the task is being cancelled.
        self.is_interrupted = False
        self.is_killed = False
        self.knows_of_cancel = False  # From a heartbeat.
        self.inner: asyncio.Task[Any] | None = None  # See ``cancellable``.
        self.on_inner_loop: Callable[[Run], None] | None = None
        self.subprocesses: list[asyncio.SubprocessTransport] = []
        self.untimed_until = 0.0  # By ``time.monotonic``.
        self.before_failure_hooks: Callable[[Run, Settlement], None] | None = None
        self._app = app
        self._error = error
        self._checked_at = 0 if error else time.monotonic()  # For a cancel.
        self.steps = StoredSteps(app, delivery, self.message, shutdown)
        self.attempts = AttemptCount(self.steps.state)
        self._job = TaskContext(
            self.message.id,
            delivery.attempt,
            delivery.last_reason,
            delivery.queue,
            self.message.due_time(delivery.entry_id),
            shutdown=shutdown,
            task=self.message.task,
            _steps=self.steps,
        )
        self._args: list[Any] = []
        self._kwargs: dict[str, Any] = {}
        self.refusal = self._check()
        task = None if self.refusal else self.task
        self.is_async = bool(task and inspect.iscoroutinefunction(task.func))
        self.timeout = task.timeout if task else None
        if error:
            self.timeout = _SPARE_S

    @property
    def is_cancelled(self) -> bool:
        return self.knows_of_cancel or self.steps.is_cancelled

    @property
    def needs_cancel_check(self) -> bool:
        return time.monotonic() - self._checked_at > SHORT_RUN_S

    def check_for_cancel(self) -> None:
        """Ask the server, once: the worker's last heartbeat may be a second old."""
        server, delivery = self._app.server, self.delivery
        claim = delivery.stream, GROUP, delivery.claim_ms, "IDS", 1, delivery.receipt
        with suppress(RedisError, OSError), until(server.deadline(0)):
            (left_ms,) = server.call("XEXTEND", *claim, "HEARTBEAT")
            if left_ms < 0:
                self.knows_of_cancel = True
        self._checked_at = time.monotonic()

    def is_untimed(self, now: float) -> bool:
        asked_at = min(self.steps.state.asked_at, default=now)
        return now < self.untimed_until or now - asked_at > _ANSWER_S

    def call(self, loop: hooks.Loop = None) -> Settlement:
        """Run in this thread, and ``async`` hooks in ``loop``."""
        with self._job:
            settlement = self.refusal or self._attempt(loop)
            if self.is_cancelled:
                return self._cancelled()
            if isinstance(settlement, Suspended):
                settlement = self._suspend(settlement)
            failure_hooks = self._failure_hooks(settlement)
            if failure_hooks and self.needs_cancel_check:
                self.check_for_cancel()
                if self.knows_of_cancel:
                    return self._cancelled()
            for hook in failure_hooks:
                with hooks.logged(hook.func):
                    hooks.call(hook, loop)
        return settlement

    async def acall(self) -> Settlement:
        with self._job:
            settlement = await self._aattempt()
            if self.is_cancelled:
                return self._cancelled()
            if isinstance(settlement, Suspended):
                wait = settlement
                try:
                    settlement = await in_thread(self._suspend, wait)
                except asyncio.CancelledError:  # The thread may or may not succeed.
                    settlement = self._run_again(wait)
            failure_hooks = self._failure_hooks(settlement)
            if failure_hooks and self.needs_cancel_check:
                await _briefly(self.check_for_cancel)
                if self.knows_of_cancel:
                    return self._cancelled()
            for hook in failure_hooks:
                with hooks.logged(hook.func):
                    await hooks.acall(hook)
        return settlement

    def _attempt(self, loop: hooks.Loop) -> Settlement | Suspended:
        assert self.task is not None
        try:
            with ExitStack() as stack:
                hooks.enter(stack, self._app.run_hooks, self.message, loop)
                if self._error:
                    raise self._error
                stack.callback(_plain_run.reset, _plain_run.set(self))
                try:
                    with self.steps:
                        value = self.task.func(*self._args, **self._kwargs)
                        if inspect.iscoroutine(value):  # A decorator hid ``async``.
                            value = asyncio.run(cancellable(value))
                except Suspended as wait:  # For the hooks this is no failure.
                    return wait
                return self._succeeded(value)
            return self._suppressed()
        except Suspended as wait:  # From a step of a hook.
            return wait
        except BaseException as error:
            if not self.attempts.is_known:
                self.untimed_until = time.monotonic() + _SPARE_S
                self.attempts.load()
            return self._failed(error)

    async def _aattempt(self) -> Settlement | Suspended:
        assert self.task is not None
        try:
            async with AsyncExitStack() as stack:
                try:
                    await hooks.aenter(stack, self._app.run_hooks, self.message)
                    if self._error:
                        raise self._error
                    async with self.steps:
                        value = await self.task.func(*self._args, **self._kwargs)
                except Suspended as wait:
                    return wait
                except asyncio.CancelledError as error:
                    raise self.explained(error) from None
                return self._succeeded(value)
            return self._suppressed()
        except Suspended as wait:
            return wait
        except BaseException as error:
            explained = self.explained(error)
            if not (self.attempts.is_known or self.is_interrupted):
                self.untimed_until = time.monotonic() + _SPARE_S
                await _briefly(self.attempts.load)
            return self._failed(explained)

    def _suspend(self, wait: Suspended) -> Settlement:
        """This cannot be left to the commands: it needs WATCH."""
        self.untimed_until = time.monotonic() + _SPARE_S
        memory = self.steps.state.memory
        dead = wait.error and self._dead(Failure(wait.error))
        if not (memory and (dead or wait.delay_s)):  # It is given back, or lost.
            return self._run_again(wait)
        try:
            if not dead:
                memory.suspend(wait)
                return self._run_again(wait)
            if dead.to_parent:
                run_trips(send_reports([dead.to_parent]), self._app.server.send)
            *others, nack = dead.commands
            own = [one for one in others if one[0] == "SET"]  # In the stream's slot.
            if not memory.suspend(wait, [*own, nack]):
                return self._run_again(wait)
        except (RedisError, OSError) as error:
            warn("job %s cannot be suspended, retrying: %s", self.message.id, error)
            return self._run_again(wait, "DELAY", _RETRY_MS)
        rest = [one for one in others if one[0] != "SET"]
        return Settlement("dead", rest + self._run_again(wait).commands, dead.failure)

    def _run_again(self, wait: Suspended, *options: str | int) -> Settlement:
        """The nack does nothing if the job has given up this claim."""
        claim = self.delivery.stream, GROUP, "SILENT", self.delivery.receipt
        return Settlement("suspended", [nack_command(*claim, *options)], wait=wait)

    def _cancelled(self) -> Settlement:
        """End a cancelled job. Whether its code returned or raised does not matter."""
        delivery = self.delivery
        nack = release_cancelled(delivery.stream, delivery.receipt)
        ttl_s = self._result_ttl_s
        # Whoever deleted the entry has stored this already, unless it was by hand.
        result = store_cancelled(
            delivery.stream, self.message.id, ttl_s, delivery.entry_id
        )
        if ttl_s > RESULT_TTL_S:  # A tool does not know the task's own.
            key = result_key(delivery.stream, self.message.id)
            result.append(("PEXPIRE", key, math.ceil(ttl_s * 1000)))
        result += self._app.result_commands(self.message, ttl_s)
        return Settlement("cancelled", [*result, nack])

    def explained(self, error: BaseException) -> BaseException:
        if not (self.is_timed_out and isinstance(error, asyncio.CancelledError)):
            return error
        if task := asyncio.current_task():
            task.uncancel()  # For the timeouts and task groups of hooks.
        if self.is_killed:
            return JobCancelled(f"job {self.message.id} was cancelled and killed")
        return timed_out(self.timeout or 0).with_traceback(error.__traceback__)

    def _suppressed(self) -> Settlement:
        """A hook has suppressed the exception. A job that was cut short still fails."""
        if self.is_timed_out:
            return self._failed(timed_out(self.timeout or 0))
        if self._error or self.is_interrupted:
            return self._failed(self._error or asyncio.CancelledError())
        return self._succeeded(None)

    def _failure_hooks(self, settlement: Settlement) -> list[partial[object]]:
        failure, outcome = settlement.failure, settlement.outcome
        if not failure or outcome not in ("retry", "dead") or self.is_interrupted:
            return []
        if self._app.failure_hooks and self.before_failure_hooks:
            self.untimed_until = time.monotonic() + _SPARE_S
            self.before_failure_hooks(self, settlement)
        details = self.message, failure.error, outcome == "retry"
        return [partial(hook, *details) for hook in self._app.failure_hooks]

    def gives_up(self, failure: Failure) -> bool:
        assert self.task is not None
        if self.steps.failures and self.steps.failures.is_final:
            return True
        return self.task.gives_up(failure, self.attempts.counted)

    def _failed(self, error: BaseException) -> Settlement:
        """Apply the retry policy. No hook replaces the error of a killed attempt."""
        assert self.task is not None
        if self._error:
            error = self._error.with_traceback(None)
        failure = Failure(error)
        if self.gives_up(failure):
            return self._dead(failure)
        delay_s = error.after if isinstance(error, Retry) else None
        if delay_s is None:
            delay_s = self._backoff(self.task, self.attempts.counted)
        commands = [*self.steps.retrying(delay_s), self.nack("FAIL", failure, delay_s)]
        return Settlement("retry", commands, failure, delay_s)

    def _check(self) -> Settlement | None:
        message, task = self.message, self.task
        if self.delivery.is_expired:
            return self._expired()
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
            self.attempts.load()
            if task.max_attempts < self.attempts.counted:
                return self._out_of_attempts(task)
        return None if self._error else self._decode(task)

    def _out_of_attempts(self, task: Task[..., Any]) -> Settlement:
        delivery, attempts = self.delivery, self.attempts
        if not attempts.is_known:  # The server does not answer.
            claim = delivery.stream, GROUP, "SILENT", delivery.receipt
            return Settlement("postponed", [nack_command(*claim, "DELAY", _RETRY_MS)])
        lost = WorkerLost("the worker died or lost its claim in the last attempt")
        used = delivery.attempt - attempts.counted + task.max_attempts
        return self._dead(Failure(lost), "RETRYCOUNT", used)

    def _decode(self, task: Task[..., Any]) -> Settlement | None:
        message = self.message
        try:
            self._args, self._kwargs = task.codec.decode_call(
                message.args, message.kwargs, message.unset
            )
        except SerializationError as error:
            return self._dead(Failure(error.with_traceback(None)))
        except Exception as error:  # Raised by a validator of the application.
            return self._failed(error)
        return None

    def _reschedule(self) -> Settlement:
        """The producer added a scheduled job to a stream that had no due field yet."""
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

    def _expired(self) -> Settlement:
        failure = Failure(JobExpired("the job is older than its queue's max_age_ms"))
        result = self._store_failure(failure.summary)
        commands = [*result, self._ack()]
        report = self._report(error_record(failure.summary))
        return Settlement("expired", commands, failure, to_parent=report)

    def _ack(self) -> Command:
        """By ID, not by receipt: the work is done even if the claim expired."""
        return "XACK", self.delivery.stream, GROUP, self.delivery.entry_id

    def _succeeded(self, value: object) -> Settlement:
        assert self.task is not None
        parent = self._parent()
        try:
            is_wanted = self.task.result_ttl or parent
            text = self.task.codec.encode_result(value) if is_wanted else ""
        except SerializationError as error:  # A retry would repeat the task's effects.
            return self._dead(Failure(error.with_traceback(None)))
        report = parent and Report(parent, values.record_of(text))
        if (memory := self.steps.state.memory) and "progress" in memory.fields:
            text += f',"progress":{memory.fields["progress"]}'
        stream, ttl_s = self.delivery.stream, self._result_ttl_s
        result = store_success(
            stream, self.message.id, ttl_s, text, self.delivery.entry_id
        )
        result += self._app.result_commands(self.message, ttl_s)
        commands = [*result, *self.steps.forgetting(), self._ack()]
        return Settlement("done", commands, to_parent=report)

    def _dead(self, failure: Failure, *options: str | int) -> Settlement:
        memory, last_reason = self.steps.state.memory, self.delivery.last_reason
        mark_dead_letter(failure, self.message.id, memory, last_reason)
        result = self._store_failure(failure.reason.decode())
        nack = *self.nack("FATAL", failure), *options
        report = self._report(error_record(failure.reason.decode()))
        return Settlement("dead", [*result, nack], failure, to_parent=report)

    def _parent(self) -> Parent | None:
        return Parent.read(self.message.parent) if self.message.parent else None

    def _report(self, record: str) -> Report | None:
        parent = self._parent()
        return parent and Report(parent, record)

    @property
    def _result_ttl_s(self) -> float:
        return self.task.result_ttl if self.task else RESULT_TTL_S

    def _store_failure(self, reason: str) -> list[Command]:
        ttl_s = self._result_ttl_s
        own = store_failure(self.delivery.stream, self.message.id, ttl_s, reason)
        return own + self._app.result_commands(self.message, ttl_s)

    def nack(
        self, mode: str, failure: Failure, delay_s: float | None = None
    ) -> Command:
        delay = () if delay_s is None else ("DELAY", math.ceil(delay_s * 1000))
        claim = self.delivery.stream, GROUP, mode, self.delivery.receipt
        return nack_command(*claim, *delay, "REASON", failure.reason)

    def _backoff(self, task: Task[..., Any], attempt: int) -> float:
        try:
            return min(max(0.0, float(task.backoff(attempt))), YEAR_S)
        except Exception as error:
            warn("the backoff of %s raised %r: using the default", task.name, error)
            return Backoff()(attempt)
