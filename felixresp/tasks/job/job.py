"""An enqueued job: its state, its result, and cancelling it."""

from __future__ import annotations

import asyncio
import json
import math
import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import timedelta
from enum import StrEnum
from functools import cached_property
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar

from redis.exceptions import NoPermissionError

from felixresp.client import cancelling
from felixresp.client.job_state import Located, by_result
from felixresp.client.round_trips import raise_first_error, run_trips
from felixresp.client.step_format import KEEP_MS, SIGNALS_MAX, steps_key
from felixresp.client.waking import send_signal
from felixresp.job_format import GROUP, result_key, time_of
from felixresp.tasks.connection import in_thread
from felixresp.tasks.deploy.search import Found, Search
from felixresp.tasks.deploy.streams import all_streams
from felixresp.tasks.errors import JobCancelled, JobFailed, ResultExpired, total_seconds
from felixresp.tasks.job.locator import Locator
from felixresp.tasks.message import current_job
from felixresp.tasks.queues import side_key_rule
from felixresp.tasks.steps.checks import NAME_MAX, is_name
from felixresp.tasks.steps.values import signal_json
from felixresp.worker.failures import warn

if TYPE_CHECKING:
    from felixresp.tasks.task import Task

R_co = TypeVar("R_co", covariant=True)

_SEARCH_AFTER_S = 1.0
# How long a result may come after its job's end: a cancel or a tool ends the job first.
_LATE_RESULT_S = 0.2
_NO_MORE_RUNS = "dead", "unknown"
# How long a signal is kept in another queue, which may or may not have its job.
_COPY_MS = 86_400_000
_warned: set[str] = set()  # The tasks that have waited for a result.


class JobStatus(StrEnum):
    """Says whether and how a job has ended. Each member equals its name as a string.

    Attributes:
        PENDING: The server has no result. The job is unfinished, its result has
            expired, its task stores no results, or the ID is unknown.
        SUCCESSFUL: The task has returned.
        FAILED: The job is a dead letter, or the queue's ``max_age_ms`` has dropped it.
            A redriven job stays ``FAILED`` until it succeeds. If it becomes a dead
            letter again, it has the new error.
        CANCELLED: The job was cancelled.
    """

    PENDING = "PENDING"
    SUCCESSFUL = "SUCCESSFUL"
    FAILED = "FAILED"
    CANCELLED = "CANCELLED"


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
        self._stream, _ = place or ("", "")
        # Whether the job may get a new entry ID, as a scheduled job does when it comes
        # due.
        self._may_move = may_move
        self._name = name  # A job with a name is known to have existed.
        # Only an ID with a time in it is looked for in other queues. Any other, such as
        # a cron job's, is unique only in its own queue.
        self._in_any_queue = in_any_queue and bool(time_of(id_))
        # When a wait for the result makes its one search of all queues.
        self._search_at = math.inf
        self._record: dict[str, Any] = {}

    def __repr__(self) -> str:
        return f"<Job {self.id} of {self.task.name}: {self.status}>"

    @property
    def is_finished(self) -> bool:
        """Whether the job had succeeded, failed or been cancelled when last read."""
        return self.status is not JobStatus.PENDING

    @property
    def return_value(self) -> R_co:
        """What the task returned, as of the last ``refresh()``. This does not wait.

        Raises:
            JobFailed: The job is a dead letter, or has expired.
            JobCancelled: The job was cancelled.
            ValueError: The status is still ``PENDING``.
            SerializationError: The result does not fit the return annotation.
        """
        if self.status is JobStatus.FAILED:
            raise JobFailed(self._record["error"])
        if self.status is JobStatus.CANCELLED:
            msg = f"job {self.id} was cancelled"
            raise JobCancelled(msg)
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
        streams = self._streams()
        self._read(streams)
        if self._may_be_elsewhere and (stream := self._look_elsewhere(streams)):
            self._stream = stream
            self._read([stream])

    async def arefresh(self) -> None:
        """Update the job from ``async`` code, as ``refresh`` does."""
        await in_thread(self.refresh)

    def state(self) -> str:
        """Ask the server where the job is now, as ``felixresp jobs show`` does.

        For a handle from ``enqueue`` or ``find`` this takes one or two round trips.
        The queue is searched for a handle from ``get_result``, and for a scheduled job
        that has come due, unless it has a stored success. The search begins
        at the time of the enqueue, but for an unknown job it reads the whole backlog.
        The server does that if the user may run ``XJOB SCAN``. Otherwise the entries
        are fetched, which is much slower. The handle remembers where it found the job.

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
        streams, others = self._search()
        state = self._locator.locate(streams).state
        for stream in (*others.likely, *others.unavailable):
            if state != "unknown":
                break
            with suppress(NoPermissionError):
                state = self._locator.locate([stream]).state
        return state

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
                ``None`` waits without limit, and so forever if the result has expired,
                unless the handle is from an enqueue with ``once`` or from ``find``.

        Returns:
            What the task returned, converted as its return annotation says.

        Raises:
            JobFailed: The job is a dead letter, or has expired. The message includes
                the task's traceback.
            JobCancelled: The job was cancelled.
            ResultExpired: The job's ``once`` name has outlived its result.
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
                If it does not fit the wait's type, the worker logs and drops it.

        Raises:
            ValueError: The name is empty or too long.
            SerializationError: The value cannot be written as JSON.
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

        streams, others = self._search()
        send(streams, KEEP_MS)

        if self._can_skip_others(others, streams):
            return
        for stream in (*others.possible, *others.unavailable):
            with suppress(NoPermissionError):
                send([stream], _COPY_MS if stream in others.possible else KEEP_MS)

    async def asignal(self, name: str, value: object = None) -> None:
        """Send a signal to the job from ``async`` code.

        It has the parameters and errors of ``signal``.
        """
        await in_thread(self.signal, name, value)

    def cancel(self, *, any_state: bool = False) -> bool:
        """Cancel the job if it is scheduled, or with ``any_state`` if it is unfinished.

        A running job is ``CANCELLED`` at once and begins no further step. Its code is
        not interrupted, and it keeps its key until that code has ended. Cancelling a
        workflow runs no undo.

        Args:
            any_state: Also cancel a job that is waiting, running, retrying or
                suspended. Its children are cancelled too, and those that are dead
                letters are discarded.

        Returns:
            Whether this call cancelled the job. It is always ``False`` for a finished
            job, a dead letter, and a job that is still a row in the outbox.

        Examples:
            ```pycon
            >>> add.using(run_after=timedelta(hours=1)).enqueue(2, 3).cancel()
            True
            >>> add.enqueue(2, 3).cancel()  # This job is not scheduled.
            False
            ```
        """
        cancel = self._cancel_unfinished if any_state else self._cancel_scheduled
        streams, others = self._search()
        if cancel(streams):
            return True
        if self._can_skip_others(others, streams):
            return False
        for stream in (*others.likely, *others.unavailable):
            with suppress(NoPermissionError):
                if cancel([stream]):
                    return True
        return False

    async def acancel(self, *, any_state: bool = False) -> bool:
        """Cancel the job from ``async`` code.

        It has the parameters, result and errors of ``cancel``.
        """
        return await in_thread(self.cancel, any_state=any_state)

    def free_name(self, *, discard: bool = False) -> bool:
        """Free the name of a job that has ended, so that ``once`` adds a new job.

        The name is freed only while it is this job's, so callers that race with the
        same job get one new job. The job's result stays.

        Args:
            discard: If the job is a dead letter, discard that first, even if the name
                is no longer this job's. Otherwise a redrive would run it beside the
                new job. If a redrive has made a job succeed that was ``FAILED`` when
                last read, it keeps its name.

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
            rule = side_key_rule(self._stream, "delex")
            msg = f"{error}; free_name needs the ACL rule {rule}"
            raise NoPermissionError(msg) from None

    async def afree_name(self, *, discard: bool = False) -> bool:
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
        ended = run_trips(by_result([self._stream], self.id), self.task.app.server.send)
        return ended.state != "succeeded"

    def _discard(self, dead: Located) -> bool:
        command = "XDLQ", "DISCARD", dead.stream, GROUP, dead.entry_id
        try:
            return bool(self.task.app.server.call(*command))
        except NoPermissionError as error:
            msg = f"{error}; free_name(discard=True) needs the ACL rule +xdlq|discard"
            raise NoPermissionError(msg) from None

    def _check_ended(self) -> Located:
        """Find the job in its queue, and raise ValueError if it can still run."""
        try:
            found = self._locator.in_queue()
        except NoPermissionError as error:
            msg = f"{error}; free_name needs the ACL rules +xjob|get +xjob|scan"
            raise NoPermissionError(msg) from None
        if found.state in _NO_MORE_RUNS:
            return found
        if found.state == "cancelling":
            advice = 'wait until its code has ended, when state() is not "cancelling"'
        else:
            advice = "wait for its end, or call cancel(any_state=True) first"
        msg = f"job {self.id} is {found.state}, so it keeps its name: {advice}"
        raise ValueError(msg)

    @cached_property
    def _locator(self) -> Locator:
        return Locator(self.task.app, self.id, self._place, may_move=self._may_move)

    def _poll(self) -> None:
        """Refresh the job. Raise if it has a ``once`` name, and no result will come."""
        self.refresh()
        if self.is_finished or not self._name or self.state() not in _NO_MORE_RUNS:
            return

        time.sleep(_LATE_RESULT_S)
        state = self.state()
        self.refresh()
        if self.is_finished or state not in _NO_MORE_RUNS:
            return

        ended = "is a dead letter" if state == "dead" else "has ended or was deleted"
        msg = (
            f"job {self.id} {ended}, and its result is gone: {self.task.name} has a"
            f" result_ttl of {self.task.result_ttl:g} s; make that as long as once_for"
        )
        raise JobFailed(msg) if state == "dead" else ResultExpired(msg)

    def _cancel_scheduled(self, streams: list[str]) -> bool:
        pool = self.task.app.server
        for stream, ticket in self._locator.tickets(streams):
            if not pool.call("XDEL", stream, ticket):
                return False
            deleted = cancelling.Deleted(self.id, ticket, "scheduled")
            trips = cancelling.end_cancelled(stream, [deleted], self.task.result_ttl)
            run_trips(trips, pool.send).raise_failure()
            self.status = JobStatus.CANCELLED
            return True
        return False

    def _cancel_unfinished(self, streams: list[str]) -> bool:
        self._read(streams)
        if self.status in (JobStatus.SUCCESSFUL, JobStatus.CANCELLED):
            # No search is needed for these. A failed job is searched for, since it may
            # have been redriven.
            return False
        for place in self._locator.places(streams):
            trips = cancelling.cancel(place, self.task.result_ttl)
            if run_trips(trips, self.task.app.server.send):
                self.status = JobStatus.CANCELLED
                return True
        return False

    def _read(self, streams: list[str]) -> None:
        """Update the status and the progress, and note a stream that has the job."""
        read = "MGET", *(result_key(stream, self.id) for stream in streams)
        fields = ("progress", "entry") if self._may_be_elsewhere else ("progress",)
        asked = [(stream, field) for stream in streams for field in fields]
        hash_reads = [("HGET", steps_key(one, self.id), field) for one, field in asked]
        *texts, results = self.task.app.server.send([*hash_reads, read])
        raise_first_error([results])

        for (stream, field), text in zip(asked, texts, strict=True):
            # This may be an error, if the user may not run HGET.
            if not isinstance(text, str):
                continue
            if field == "progress":
                self.progress = json.loads(text)
            else:
                self._stream = stream

        for stream, text in zip(streams, results, strict=True):
            if text:
                self._record = json.loads(text)
                self.status = JobStatus(self._record["status"])
                self.progress = self._record.get("progress", self.progress)
                if self._may_be_elsewhere:
                    self._stream = stream

    @property
    def _may_be_elsewhere(self) -> bool:
        return self._in_any_queue and not self._stream

    def _look_elsewhere(self, own: list[str]) -> str:
        """Look for the job in other queues, and return its stream or "".

        This usually reads only keys. A wait for the result that takes long also
        searches the entries, once.
        """
        search = Search(self.task, self.id, own)
        if time.monotonic() < self._search_at:
            return search.by_keys()
        self._search_at = math.inf
        return search.everywhere().stream

    def _search(self) -> tuple[list[str], Found]:
        """Return the streams to try first, and what a search of the other queues found.

        The first are the job's own stream if that is known, or else those of its task.
        """
        own = self._streams()
        if not self._may_be_elsewhere:
            return own, Found()
        found = Search(self.task, self.id, own).everywhere()
        self._stream = found.stream
        if found.stream:
            return [found.stream], found
        return own, found

    def _can_skip_others(self, others: Found, own: list[str]) -> bool:
        """Tell whether the job is in its own queue, so that the others need no try.

        This takes a full scan, so it is checked only to avoid waiting for an
        unavailable queue.
        """
        return bool(others.unavailable) and any(self._locator.places(own))

    def _streams(self) -> list[str]:
        if self._stream:
            return [self._stream]
        return all_streams(self.task.app.server, self.task.queue)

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
        if timeout_s != 0:
            self._search_at = began + _SEARCH_AFTER_S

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
