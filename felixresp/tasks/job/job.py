"""An enqueued job: its state, its result, and cancelling it."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import timedelta
from functools import cached_property
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar

from redis.exceptions import NoPermissionError

from felixresp.client import cancelling
from felixresp.client.job_state import Located, by_result
from felixresp.client.round_trips import run_trips
from felixresp.client.step_format import KEEP_MS, SIGNALS_MAX
from felixresp.client.waking import send_signal
from felixresp.job_format import GROUP, time_of
from felixresp.tasks.connection import in_thread
from felixresp.tasks.errors import JobCancelled, JobFailed, ResultExpired, total_seconds
from felixresp.tasks.job.locator import Locator
from felixresp.tasks.job.search import Search
from felixresp.tasks.job.status import FINAL, JobStatus, Record, StatusReader
from felixresp.tasks.message import current_job
from felixresp.tasks.queues import side_key_rule
from felixresp.tasks.steps.checks import NAME_MAX, is_name
from felixresp.tasks.steps.values import signal_json
from felixresp.worker.failures import warn

if TYPE_CHECKING:
    from felixresp.tasks.task import Task

R_co = TypeVar("R_co", covariant=True)

# How long a result may come after its job's end: a cancel or a tool ends the job first.
_LATE_RESULT_S = 0.2
# How long a signal waits in another queue for a job that may still be in the outbox.
_COPY_MS = 86_400_000
_warned: set[str] = set()  # The tasks that have waited for a result.


class StoredName(NamedTuple):
    """The key of a ``once`` name, and its value while this job holds the name."""

    key: str
    value: str


class Job(Generic[R_co]):  # noqa: UP046  # Users rely on the covariance.
    """A handle to an enqueued job, from ``Task.enqueue``, ``get_result`` or ``find``.

    The attributes are a snapshot, which ``refresh()`` and ``result()`` update. Every
    method talks to the server, and can raise the errors that ``App`` describes.

    Attributes:
        id (str): The job's ID. It stays the same in every state, also after a redrive.
        status (JobStatus): Whether and how the job has ended.
        progress (Any): The last value that the task passed to ``set_progress()``, or
            ``None``.
        task (Task): The task from which you got this handle.
        is_repeat (bool): Whether the enqueue that returned this handle added nothing,
            because its ``once`` name had this job already. It is ``False`` for
            every other handle, also for the duplicate of a ``unique`` job.
    """

    def __init__(
        self,
        task: Task[..., R_co],
        id_: str,
        place: tuple[str, str] | None = None,
        *,
        in_any_queue: bool = False,
        may_move: bool = True,
        name: StoredName | None = None,
    ) -> None:
        self.task = task
        self.id = id_
        self.status = JobStatus.PENDING
        self.progress: Any = None
        self.is_repeat = False

        self._place = place  # The stream and XADD's reply, where they are known.
        # Whether the job may get a new entry ID, as a scheduled job does when it comes
        # due.
        self._may_move = may_move
        self._name = name  # A job with a name is known to have existed.
        # Only an ID with a time in it is looked for in other queues. Any other, such as
        # a cron job's, is unique only in its own queue.
        self._in_any_queue = in_any_queue and bool(time_of(id_))
        self._record: Record = {}

    def __repr__(self) -> str:
        return f"<Job {self.id} of {self.task.name}: {self.status}>"

    @property
    def is_finished(self) -> bool:
        """Whether the status was other than ``PENDING`` when last read.

        A later ``refresh()`` may still change ``FAILED`` and ``UNKNOWN``.
        """
        return self.status is not JobStatus.PENDING

    @property
    def return_value(self) -> R_co:
        """What the task returned, as of the last ``refresh()``. This does not wait.

        Raises:
            JobFailed: The job is a dead letter, or has expired.
            JobCancelled: The job was cancelled.
            ResultExpired: The status is ``UNKNOWN``.
            ValueError: The status is still ``PENDING``.
            SerializationError: The result does not fit the return annotation.
        """
        if self.status is JobStatus.FAILED:
            raise JobFailed(self._record["error"])
        if self.status is JobStatus.CANCELLED:
            msg = f"job {self.id} was cancelled"
            raise JobCancelled(msg)
        if self.status is JobStatus.UNKNOWN:
            msg = (
                f"job {self.id} is gone, and so is any result: {self.task.name} keeps"
                f" results for {self.task.result_ttl:g} s, so raise its result_ttl if"
                " the job has ended longer ago"
            )
            raise ResultExpired(msg)
        if self.status is JobStatus.PENDING:
            msg = f"job {self.id} is not finished: result() waits for it"
            raise ValueError(msg)
        value: R_co = self.task.codec.decode_result(self._record)
        return value

    def refresh(self) -> None:
        """Read the job's status, progress and result from the server, without waiting.

        Examples:
            ```python
            job = add.enqueue(2, 3)
            job.refresh()
            print(job.return_value if job.is_finished else "not yet")
            ```
        """
        self._update(self._status_reader.read())

    async def arefresh(self) -> None:
        """Update the job from ``async`` code, as ``refresh`` does."""
        await in_thread(self.refresh)

    def state(self) -> str:
        """Ask the server where the job is now, as ``felixresp jobs show`` does.

        For a handle from ``enqueue`` or ``find`` this takes one or two round trips.
        The server searches for a handle from ``get_result``, and for a scheduled job
        that has come due, unless it has a stored success. If the user may not run
        ``XJOB SCAN``, the entries are fetched instead, which is much slower. The handle
        remembers where it found the job.

        Returns:
            ``"scheduled"``, ``"waiting"``, ``"running"``, ``"retrying"``,
            ``"suspended"``, ``"cancelling"`` or ``"dead"`` for a job in its queue.
            For any other, the stored result makes it ``"succeeded"`` or
            ``"cancelled"``, or ``"dead"`` if it has expired or was discarded. Without
            a result it is ``"unknown"``: for an invented ID, a row in the outbox, and
            after ``result_ttl``. The queue's history is never read.

        Examples:
            ```pycon
            >>> add.using(run_after=timedelta(hours=1)).enqueue(2, 3).state()
            'scheduled'
            ```
        """
        return self._locator.state_anywhere().state

    async def astate(self) -> str:
        """Ask where the job is from ``async`` code, as ``state`` does."""
        return await in_thread(self.state)

    def result(self, timeout: float | timedelta | None = None) -> R_co:
        """Wait until the job has ended, through all retries, and return its result.

        This polls the server at least twice a second. Do not call it inside a task:
        when waiting jobs fill all slots, the jobs that they wait for never start. Use
        ``current_job().call()`` there, which waits without a slot.

        Args:
            timeout: The longest wait, in seconds or as a timedelta. 0 checks once.
                ``None`` waits without limit.

        Returns:
            What the task returned, converted as its return annotation says.

        Raises:
            JobFailed: The job is a dead letter, or has expired. The message includes
                the task's traceback.
            JobCancelled: The job was cancelled.
            ResultExpired: The job is gone, and so is its result: see ``UNKNOWN`` in
                ``JobStatus``.
            TimeoutError: There was no result in time. The job is not cancelled.
            ValueError: The task stores no results, since its ``result_ttl`` is 0.
            SerializationError: The result does not fit the return annotation.

        Examples:
            ```pycon
            >>> job = add.enqueue(2, 3)
            >>> job.result(timeout=10)
            5
            >>> print(job.status)
            SUCCESSFUL
            ```
        """
        pauses = self._pauses(timeout)
        self._poll()
        while not self.is_finished:
            time.sleep(next(pauses))
            self._poll()
        return self.return_value

    async def aresult(self, timeout: float | timedelta | None = None) -> R_co:
        """Wait for the job's result without blocking the event loop.

        It has the parameters, result and errors of ``result``.
        """
        pauses = self._pauses(timeout)
        await in_thread(self._poll)
        while not self.is_finished:
            await asyncio.sleep(next(pauses))
            await in_thread(self._poll)
        return self.return_value

    def signal(self, name: str, value: object = None) -> None:
        """Send a value to the job's ``wait_for``, and wake the job if it is waiting.

        A signal may come before the wait, even before the job starts. The first value
        that fits the wait's type counts. Later values change nothing, so a signal is
        safe to resend. ``TaskContext.wait_for`` has an example.

        Args:
            name: The signal's name, of 1 to 200 characters.
            value: What ``wait_for`` returns: any value that pydantic can write as JSON.
                If it does not fit the wait's type, the worker logs and drops it. A
                model arrives with the same values. Of the fields that were not set,
                only those that are ``None`` stay unset.

        Raises:
            ValueError: The name is empty or too long.
            SerializationError: The value cannot be written as JSON, or holds a secret
                such as a ``SecretStr``, or a model that would not arrive unchanged.
        """
        if not is_name(name):
            msg = f"a signal's name is {name!r:.300}: pass 1 to {NAME_MAX} characters"
            raise ValueError(msg)
        text = signal_json(name, value)

        def send(streams: list[str], keep_ms: int) -> None:
            trips = send_signal(streams, self.id, name, text, keep_ms)
            if not run_trips(trips, self.task.app.server.send):
                message = "job %s holds %d values of the signal %r: dropping another"
                warn(message, self.id, SIGNALS_MAX, name)

        locator, app = self._locator, self.task.app
        own = locator.streams()
        locator.search_own(own)
        others = locator.search_others(own)
        send([locator.stream] if locator.stream else own, KEEP_MS)

        # A job that was not found may be in an unavailable queue, or in the outbox.
        may_be_a_row = app.outbox and locator.may_be_elsewhere
        possible = Search(app, self.id, own).app_streams() if may_be_a_row else []
        for stream in dict.fromkeys([*possible, *others.unavailable]):
            with suppress(NoPermissionError):
                send([stream], KEEP_MS if stream in others.unavailable else _COPY_MS)

    async def asignal(self, name: str, value: object = None) -> None:
        """Send a signal to the job from ``async`` code.

        It has the parameters and errors of ``signal``.
        """
        await in_thread(self.signal, name, value)

    def cancel(self, *, any_state: bool = False) -> bool:
        """Cancel the job if it has not begun, or with ``any_state`` if unfinished.

        Without ``any_state``, this cancels a job that is scheduled, was never
        delivered, or was returned by a worker that had not begun it. ``True`` then
        means that none of its code ever runs.
        Only a crash of a server without durable claims can forget a delivery.

        Args:
            any_state: Also cancel a job that is running, retrying, suspended, woken or
                redriven, and so may have had effects. Its children are cancelled too,
                and those that are dead letters are discarded. A running job is
                ``CANCELLED`` at once and begins no further step. Its code is not
                interrupted, and it keeps its key until that code has ended. Cancelling
                a workflow runs no undo.

        Returns:
            Whether this call cancelled the job. It is always ``False`` for a finished
            job, a dead letter, and a job that is still a row in the outbox.

        Examples:
            ```pycon
            >>> add.using(run_after=timedelta(hours=1)).enqueue(2, 3).cancel()
            True
            ```
        """
        cancel = cancelling.cancel if any_state else cancelling.cancel_undelivered
        job: Located | None = self._locator.state_anywhere()
        while job and job.state in cancelling.UNFINISHED:
            trips = cancel((job.stream, job.entry_id), self.task.result_ttl)
            if run_trips(trips, self.task.app.server.send):
                self.status = JobStatus.CANCELLED
                return True
            # A scheduled job may just have come due, and so have got another entry ID.
            job = self._locator.find([job.stream]) if job.state == "scheduled" else None
        return False

    async def acancel(self, *, any_state: bool = False) -> bool:
        """Cancel the job from ``async`` code.

        It has the parameters, result and errors of ``cancel``.
        """
        return await in_thread(self.cancel, any_state=any_state)

    def free_name(self, *, discard: bool = True) -> bool:
        """Free the name of a job that has ended, so that ``once`` adds a new job.

        The name is freed only while it is this job's, so callers that race with the
        same job get one new job. The job's result stays.

        Args:
            discard: If the job is a dead letter, discard that first, even if the name
                is no longer this job's. If a redrive has made a job succeed that was
                ``FAILED`` when last read, it keeps its name. With ``False`` the dead
                letter stays, and a redrive would run it beside the new job.

        Returns:
            Whether this call freed the name. It is ``False`` if the name is free, has a
            newer job or is kept after a redrive, and also if the request was resent
            after a lost reply.

        Raises:
            ValueError: The job can still run: it is scheduled, waiting, running,
                retrying, suspended or cancelling. Or the handle is neither from
                ``find`` nor from an enqueue with ``once``.

        Examples:
            ```pycon
            >>> job = add.using(once="sum-18").enqueue(2, 3)
            >>> job.result(timeout=10)
            5
            >>> job.free_name()
            True
            >>> add.using(once="sum-18").enqueue(2, 4).is_repeat
            False
            ```
        """
        if not self._name:
            msg = (
                f"this handle of job {self.id} does not know a once= name: get the job"
                " with find(name), and call free_name() on that"
            )
            raise ValueError(msg)

        found = self._check_ended()
        # Discard before freeing the name. In the other order, a redrive could run this
        # job beside the name's new one.
        if discard and not self._prevent_redrive(found):
            return False

        key, value = self._name
        try:
            return bool(self.task.app.server.call("DELEX", key, "IFEQ", value))
        except NoPermissionError as error:
            rule = side_key_rule(self._locator.stream, "delex")
            msg = f"{error}; free_name needs the ACL rule {rule}"
            raise NoPermissionError(msg) from None

    async def afree_name(self, *, discard: bool = True) -> bool:
        """Free the job's name from ``async`` code.

        It has the parameters, result and errors of ``free_name``.
        """
        return await in_thread(self.free_name, discard=discard)

    def _prevent_redrive(self, found: Located) -> bool:
        """Discard the job if it is a dead letter, so that it cannot be redriven.

        Return False if a redrive came first and the job has succeeded. Raise ValueError
        if the redriven job can still run.
        """
        has_failed = found.state == "dead" or self.status is JobStatus.FAILED
        while found.state == "dead":
            if self._discard(found):
                return True
            found = self._check_ended()  # The job was redriven, or discarded already.

        if not has_failed:
            return True
        trips = by_result([self._locator.stream], self.id)
        return run_trips(trips, self.task.app.server.send).state != "succeeded"

    def _discard(self, dead: Located) -> bool:
        command = "XDLQ", "DISCARD", dead.stream, GROUP, dead.entry_id
        try:
            return bool(self.task.app.server.call(*command))
        except NoPermissionError as error:
            msg = f"{error}; free_name needs the ACL rule +xdlq|discard"
            raise NoPermissionError(msg) from None

    def _check_ended(self) -> Located:
        """Find the job in its queue, and raise ValueError if it can still run."""
        locator = self._locator
        try:
            # Fetching the entries would miss a cancelling job.
            found = locator.find([locator.stream], may_fetch=False)
        except NoPermissionError as error:
            msg = f"{error}; free_name needs the ACL rules +xjob|get +xjob|scan"
            raise NoPermissionError(msg) from None
        if found is None or found.state == "dead":
            return found or Located("unknown")
        if found.state == "cancelling":
            advice = 'wait until its code has ended, when state() is not "cancelling"'
        else:
            advice = "wait for its end, or call cancel(any_state=True) first"
        msg = f"job {self.id} is {found.state}, so it keeps its name: {advice}"
        raise ValueError(msg)

    @cached_property
    def _locator(self) -> Locator:
        return Locator(
            self.task,
            self.id,
            self._place,
            may_move=self._may_move,
            in_any_queue=self._in_any_queue,
        )

    @cached_property
    def _status_reader(self) -> StatusReader:
        return StatusReader(self.task, self.id, self._locator)

    def _update(self, record: Record) -> None:
        # The handle keeps a success or a cancel after the server's copy has expired.
        if self.status not in FINAL or record["status"] in FINAL:
            self._record = record
            self.status = JobStatus(record["status"])
        self.progress = self._status_reader.progress

    def _poll(self) -> None:
        self._update(self._status_reader.read(is_waiting=True))
        if self.status is JobStatus.UNKNOWN:
            time.sleep(_LATE_RESULT_S)
            self.refresh()

    def _pauses(self, timeout: float | timedelta | None) -> Iterator[float]:
        """Return the seconds to sleep between polls for the result.

        Each is a tenth of the time waited so far, and at most half a second.
        """
        if not self.task.result_ttl:
            msg = f"{self.task.name} keeps no results: give it a result_ttl above 0"
            raise ValueError(msg)

        timeout_s = math.inf if timeout is None else total_seconds(timeout)
        if timeout_s != 0 and not self.is_finished:
            self._warn_in_a_task()
        began = time.monotonic()
        self._status_reader.begin_wait(may_last=timeout_s != 0)

        def pause() -> float:
            waited = time.monotonic() - began
            remaining_s = timeout_s - waited
            if remaining_s <= 0:
                msg = f"job {self.id} has no result after {timeout_s:g} s"
                raise TimeoutError(msg)
            return min(max(waited / 10, 0.002), 0.5, remaining_s)

        return iter(pause, None)

    def _warn_in_a_task(self) -> None:
        running = current_job()
        if running.task and running.task not in _warned:
            _warned.add(running.task)
            warn(
                "job %s of %s waits for the result of %s: when such jobs fill all"
                " slots, the worker deadlocks; use current_job().call()",
                running.id,
                running.task,
                self.task.name,
            )


def dump_handle(job: Job[Any]) -> dict[str, Any]:
    """Return, as JSON data, what a handle knows beside its job's ID and status."""
    details = {
        "task": job.task.name,
        "queue": job.task.queue_name,
        "place": job._place,
        "may_move": job._may_move,
        "in_any_queue": job._in_any_queue,
        "name": job._name,
        "is_repeat": job.is_repeat,
    }
    return {key: value for key, value in details.items() if value not in (None, False)}


def load_handle(task: Task[..., Any], id_: str, details: dict[str, Any]) -> Job[Any]:
    """Return the handle that ``dump_handle`` was given, without asking the server."""
    place, name = details.get("place"), details.get("name")
    job = Job(
        task,
        id_,
        tuple(place) if place else None,
        in_any_queue=details.get("in_any_queue", False),
        may_move=details.get("may_move", False),
        name=StoredName(*name) if name else None,
    )
    job.is_repeat = details.get("is_repeat", False)
    return job
