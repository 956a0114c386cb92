"""A broker for taskiq: a task that raises is retried, and ends as a dead letter."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator
from contextvars import ContextVar
from functools import partial
from typing import Any, Literal
from weakref import WeakValueDictionary

from felixresp.client.setting_values import group_settings_of
from felixresp.job_format import GROUP_LIMIT_MAX
from felixresp.system.extras import install_hint

try:
    from taskiq import AckableMessage, AsyncBroker, BrokerMessage, TaskiqMiddleware
    from taskiq.exceptions import NoResultError, TaskRejectedError
    from taskiq.result import TaskiqResult
except ModuleNotFoundError as error:
    _MSG = f"the broker needs taskiq: {install_hint('taskiq')}"
    raise ImportError(_MSG) from error

from felixresp.tasks.errors import SerializationError, UnknownTask
from felixresp.tasks.producer import producer_id
from felixresp.tasks.retries import MAX_ATTEMPTS
from felixresp.tasks.taskiq.claims import GROUP, Claim, Claims
from felixresp.worker.acks import Ack
from felixresp.worker.client import POLL_S, Client
from felixresp.worker.consumer import create_group
from felixresp.worker.failures import ExceptionTypes, Failure, warn

_GROUP_SETTINGS: dict[str, str | int] = {
    "mode": "lease",
    "backoff": "exponential 1000 2 3600000 0.2",
    "max-in-flight": GROUP_LIMIT_MAX,  # Jobs in backoff count as in flight.
    # Many later jobs may finish while one is in backoff.
    "max-acked-ahead-ranges": GROUP_LIMIT_MAX,
    "claims-follow": "connection",  # taskiq has no hook for a heartbeat.
}

# taskiq runs each job, with its middlewares, in one asyncio task of its own.
_claim: ContextVar[Claim | None] = ContextVar("felixresp.claim", default=None)


class FelixrespBroker(AsyncBroker):
    """A taskiq broker that retries failed tasks and keeps dead letters.

    Run its jobs with ``taskiq worker``. A result backend gets only the last attempt's
    result, and finished jobs are deleted from the stream.

    Args:
        url: The server's URL.
        queue_name: The stream that holds the jobs. Its group is always ``taskiq``. The
            default is that of ``RedisStreamBroker``, so waiting jobs carry over.
        max_attempts: The number of attempts after which a job becomes a dead letter.
            The default is 40, which takes about a day, and 0 means no limit.
        give_up_on: An exception class, or a tuple of classes, that makes the job a dead
            letter at once, as ``context.reject()`` does.
        **group_settings: The server's group settings, with underscores for hyphens and
            times in milliseconds, such as ``backoff="fixed 5000"``. The default backoff
            doubles from a second to an hour. For jobs that run for over an hour, raise
            ``follow_max_ms``.

    Raises:
        ValueError: The URL is invalid.

    Examples:
        ```python
        from felixresp.tasks.taskiq import FelixrespBroker

        broker = FelixrespBroker("redis://localhost:6379", give_up_on=ValueError)
        ```
    """

    def __init__(
        self,
        url: str = "redis://localhost:6379",
        queue_name: str = "taskiq",
        *,
        max_attempts: int = MAX_ATTEMPTS,
        give_up_on: ExceptionTypes = (),
        **group_settings: str | float,
    ) -> None:
        super().__init__()
        self.queue_name = queue_name
        self._url = url
        self._client = Client(url, is_stopping=lambda: False)
        self._max_attempts = max_attempts
        self._give_up_on = give_up_on
        own = group_settings_of(group_settings)
        self._settings = _GROUP_SETTINGS | own | {"max-attempts": max_attempts}
        # The claims by receipt, oldest first. One leaves if taskiq discards its job.
        self._unstarted: WeakValueDictionary[str, Claim] = WeakValueDictionary()
        self._failing: set[asyncio.Task[None]] = set()
        self._listeners: list[Claims] = []
        self.add_middlewares(_NoteOutcome(self))

    async def startup(self) -> None:
        self._client.is_closed = False
        await super().startup()

    async def shutdown(self) -> None:
        if self._failing:
            await asyncio.wait(self._failing)
        await super().shutdown()
        await asyncio.gather(*(claims.close() for claims in self._listeners))
        await self._client.close()

    async def kick(self, message: BrokerMessage) -> None:
        queue = message.labels.get("queue_name") or self.queue_name
        with producer_id() as producer:
            add: list[str | bytes] = ["XADD", queue, "NOMKSTREAM"]
            add += ["IDMP", producer, os.urandom(8).hex()]  # A resend adds no job.
            add += ["*", "name", message.task_name, "data", message.message]
            while not await self._client.call(*add, grace_s=POLL_S):
                await self._set_up(queue, self._client)

    async def listen(self) -> AsyncGenerator[AckableMessage]:
        set_up = partial(self._set_up, self.queue_name)
        claims = Claims(self._url, self.queue_name, self._max_attempts, set_up)
        self._listeners = [one for one in self._listeners if not one.ended.done()]
        self._listeners.append(claims)

        try:
            while claim := await claims.take():
                text = claim.delivery.fields.get("data", "")
                data = text.encode(errors="surrogateescape")
                if await self._admit(claim, data):
                    yield AckableMessage(data=data, ack=partial(self._settle, claim))
        finally:
            await claims.stop()

    def _watch(self, task_id: str) -> None:
        """Tie the current asyncio task to its job's claim, and see to it that the job
        fails if that task ends with an error. Jobs with one task ID start in order."""
        claims = (one for one in self._unstarted.values() if one.task_id == task_id)
        claim, task = next(claims, None), asyncio.current_task()
        if claim and task:
            _claim.set(self._unstarted.pop(claim.delivery.receipt))
            task.add_done_callback(partial(self._after_job, claim))

    def _after_job(self, claim: Claim, task: asyncio.Task[Any]) -> None:
        """Fail a job that taskiq has abandoned.

        taskiq neither acks nor stores a result after an error of a middleware or of a
        dependency's teardown. Nor does it ack a failed task whose ack is manual.
        """
        error = asyncio.CancelledError() if task.cancelled() else task.exception()
        if error:
            Failure(error).log(claim.delivery.stream, claim.delivery.entry_id)
            claim.failure = claim.failure or Failure(error)

        if claim.failure and not self._client.is_closed:
            work = self._fail(claim, claim.failure, lacks_result=bool(error))
            failing = asyncio.create_task(work)
            self._failing.add(failing)
            failing.add_done_callback(self._failing.discard)

    async def _fail(
        self, claim: Claim, failure: Failure, *, lacks_result: bool
    ) -> None:
        try:
            if lacks_result and not self._is_retried(claim, failure):
                result: TaskiqResult[Any] = TaskiqResult(
                    is_err=True,
                    error=failure.error,
                    return_value=None,
                    execution_time=0,
                )
                await self.result_backend.set_result(claim.task_id, result)
        finally:
            await self._settle(claim)

    def _is_retried(self, claim: Claim, failure: Failure) -> bool:
        is_last = 0 < self._max_attempts <= claim.delivery.attempt
        return not (claim.is_acked or is_last or self._is_final(failure))

    def _is_final(self, failure: Failure) -> bool:
        return failure.is_one_of(TaskRejectedError) or failure.is_one_of(
            self._give_up_on
        )

    async def _admit(self, claim: Claim, data: bytes) -> bool:
        """Note a job as unstarted, or nack it if taskiq would drop it."""
        try:
            message = self.formatter.loads(data)
            message.parse_labels()
        except Exception as error:
            broken = SerializationError(f"taskiq cannot read the field data: {error}")
            await _nack(claim, "FATAL", Failure(broken))
            return False
        if self.find_task(message.task_name) is None:
            unknown = UnknownTask(f"this worker has no task {message.task_name}")
            await _nack(claim, "FAIL", Failure(unknown))
            return False

        claim.task_id = message.task_id
        self._unstarted[claim.delivery.receipt] = claim
        return True

    async def _settle(self, claim: Claim) -> None:
        if claim.is_acked or claim.is_nacked:
            return
        if failure := claim.failure:
            await _nack(claim, "FATAL" if self._is_final(failure) else "FAIL", failure)
        else:
            # An ack before the task's end promises that the job never runs again, so it
            # must have reached the server. A later one may wait for the next poll.
            ack = Ack(claim.delivery.entry_id, claim.delivery.receipt)
            await claim.claims.settle(claim, ack, must_wait=not claim.has_run)
            claim.is_acked = True

    async def _set_up(self, queue: str, client: Client) -> None:
        call = partial(client.call, grace_s=POLL_S)
        await create_group(client, queue, GROUP)
        words = [word for pair in self._settings.items() for word in pair]
        await call("XGROUP", "CONFIG", "SET", queue, GROUP, *words)
        await call("XCFGSET", queue, "RETENTION", "QUEUE")


async def _nack(claim: Claim, mode: Literal["FAIL", "FATAL"], failure: Failure) -> None:
    job = claim.delivery
    warn("%s %s failed: %s", job.stream, job.entry_id, failure.summary)
    nack = Ack(job.entry_id, job.receipt, mode, failure.reason)
    await claim.claims.settle(claim, nack, must_wait=False)
    claim.is_nacked = True


class _NoteOutcome(TaskiqMiddleware):
    """Keeps a job's outcome for the broker's ack or nack.

    It is added first. So its pre_execute() runs before any middleware that may raise,
    and its on_error() after any retry middleware.
    """

    def __init__(self, broker: FelixrespBroker) -> None:
        super().__init__()
        self._broker = broker

    def pre_execute(self, message: Any) -> Any:
        self._broker._watch(message.task_id)
        return message

    def post_execute(self, message: Any, result: Any) -> None:  # noqa: ARG002
        if claim := _claim.get():
            claim.has_run = True

    def on_error(self, _message: Any, result: Any, exception: BaseException) -> None:
        claim = _claim.get()
        # With NoResultError, the job was enqueued anew.
        if claim is None or isinstance(result.error, NoResultError):
            return
        claim.failure = Failure(exception)
        if self._broker._is_retried(claim, claim.failure):
            result.error = NoResultError()  # Store only the last attempt's result.
