"""The steps of one run of a job."""

from __future__ import annotations

import asyncio
import json
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from felixresp.client.round_trips import Command
from felixresp.client.step_format import Parent, join_key, open_joins
from felixresp.tasks import hooks
from felixresp.tasks.codec import Codec
from felixresp.tasks.connection import in_thread
from felixresp.tasks.errors import (
    InvalidStepResult,
    SerializationError,
    StepError,
    Suspended,
    seconds,
)
from felixresp.tasks.steps import checks, values
from felixresp.tasks.steps.api import Duration
from felixresp.tasks.steps.direct import awaited
from felixresp.tasks.steps.join import Join
from felixresp.tasks.steps.memory import Memory
from felixresp.worker.failures import Failure

if TYPE_CHECKING:
    from felixresp.tasks.app import App
    from felixresp.tasks.execution import Delivery
    from felixresp.tasks.message import Message
    from felixresp.tasks.task import Call

T = TypeVar("T")

_DAY_S = 86_400


class StoredSteps:
    """Talks to the server only when the task asks for a step."""

    def __init__(self, app: App, delivery: Delivery, message: Message) -> None:
        self.memory: Memory | None = None
        self._app, self._delivery, self._message = app, delivery, message
        self.asked_at: list[float] = []  # When each unanswered request began.
        self._loading = threading.Lock()
        self._names: set[str] = set()
        self._wait = ""  # The step that is waiting.
        self._end: Suspended | StepError | None = None

    # --- the end of the run

    def __enter__(self) -> None:
        """Around the task. A wait ends it with Suspended, whoever catches that, or
        wraps it in a group."""

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        end = self._end
        if not end or end is error:
            return
        if isinstance(end, StepError) or not error:
            raise end from None
        if Failure(error).is_one_of(Suspended):
            raise end from None

    @property
    def is_cancelled(self) -> bool:
        return isinstance(self._end, Suspended) and self._end.is_cancelled

    def forgetting(self) -> list[Command]:
        """What goes with the ack."""
        if not (memory := self.memory):
            return []
        joins = map(
            partial(join_key, memory.stream, memory.job_id), open_joins(memory.fields)
        )
        return [("DEL", memory.key, *joins)]

    # --- steps

    def step(
        self, name: str, function: Callable[..., Any], args: Any, kwargs: Any
    ) -> Any:
        codec, record = self._find(name, function)
        if not record:
            self._check_claim()
            record = self._store(name, codec, time.time(), function(*args, **kwargs))
        return codec.decode_result(json.loads(record))

    async def astep(
        self, name: str, function: Callable[..., Any], args: Any, kwargs: Any
    ) -> Any:
        find = partial(self._find, name, function)
        codec, record = find() if self.memory else await self.in_thread(find)
        if not record:
            await self.in_thread(self._check_claim)
            began_s, value = time.time(), await awaited(function(*args, **kwargs))
            record = await self.in_thread(self._store, name, codec, began_s, value)
        return codec.decode_result(json.loads(record))

    def _find(self, name: str, function: Callable[..., Any]) -> tuple[Codec, str]:
        """With the record of an earlier run, if there is one."""
        self._name(name)
        if not callable(function):
            msg = f"the step {name!r} takes a function and its arguments, not a result"
            raise StepError(msg)
        codec = values.codec_of(function, name)
        with _not_retried():
            codec.check_result()
        with self._using() as memory:
            is_new = self._is_new(memory, name, "step")
        return codec, "" if is_new else memory.fields[f"step:{name}"]

    def _check_claim(self) -> None:
        """End the run if the job was cancelled, or another worker has it now."""
        with self._using() as memory:
            memory.check_claim()

    def _store(self, name: str, codec: Codec, began_s: float, value: object) -> str:
        with _not_retried():
            record = values.record_of(codec.encode_result(value))
        with self._using(despite_end=True) as memory:
            began = json.dumps({"kind": "step", "at": int(began_s * 1000)})
            note = "HSETNX", memory.key, f"began:{name}", began
            return memory.remember(f"step:{name}", record, note)

    def set_progress(self, value: object) -> None:
        text = values.progress_json(value)
        with self._using() as memory:
            memory.store("progress", text)

    # --- waits

    def gather(
        self, name: str, calls: Iterable[Call[Any]], return_exceptions: bool
    ) -> list[Any]:
        # A generator may have steps of its own.
        return self.wait(self._gather, name, [*calls], return_exceptions, None)

    async def agather(
        self, name: str, calls: Iterable[Call[Any]], return_exceptions: bool
    ) -> list[Any]:
        loop = asyncio.get_running_loop()
        return await self.await_(self._gather, name, [*calls], return_exceptions, loop)

    def _gather(
        self, name: str, calls: list[Call[Any]], lenient: bool, loop: hooks.Loop
    ) -> list[Any]:
        message, parent = self._message, Parent.read(self._message.parent)
        held = parent.keys if parent else ()
        held += ((message.queue, message.key),) if message.key else ()
        for call in checks.checked_calls(name, calls, held):
            if call.task.app.url != self._app.url:
                msg = f"the step {name!r} has a child whose App has another server"
                raise StepError(msg)
        digest = checks.digest_of(calls)
        with self._using() as memory:
            began = self._begin(memory, name, "gather", count=len(calls), calls=digest)
            if began["calls"] != digest:
                msg = (
                    f"the step {name!r} has other calls than in an earlier run:"
                    " compute their arguments in a step"
                )
                raise StepError(msg)
            join = Join(self._app, memory, name, calls, held, loop)
            return join.results(began["at"] / 1000, lenient)

    def sleep(self, name: str, duration: Duration) -> None:
        with self._using() as memory:
            if self._is_new(memory, name, "sleep"):
                left_s = self._left(memory, name, "sleep", "duration", duration)
                if left_s > 0:
                    msg = f"sleeping in {name}"
                    raise Suspended(msg, left_s, sleep=name)
                memory.remember(f"step:{name}", "")

    def wait_for(self, name: str, hint: object, timeout: Duration) -> Any:
        codec = values.codec_for(hint, f"the signal {name!r}")
        with _not_retried():
            codec.check_result()
        with self._using() as memory:
            if self._is_new(memory, name, "wait_for"):
                left_s = self._left(memory, name, "wait_for", "timeout", timeout)
                (signal,) = memory.write(("HGET", memory.key, f"signal:{name}"))
                if not signal and left_s > 0:
                    reason = f"waiting for the signal {name}"
                    raise Suspended(reason, min(left_s, _DAY_S))
                memory.remember(f"step:{name}", values.record_of(signal) * bool(signal))
        if not (record := memory.fields[f"step:{name}"]):
            msg = f"no signal {name!r} has come within the timeout"
            raise TimeoutError(msg)
        return codec.decode_result(json.loads(record))

    def _left(
        self, memory: Memory, name: str, kind: str, option: str, duration: Duration
    ) -> float:
        """Only the first run's duration counts: it may be the time to a deadline."""
        began = memory.began(name) or self._begin(
            memory, name, kind, until=(time.time() + seconds(option, duration)) * 1000
        )
        return float(began["until"]) / 1000 - time.time()

    def wait(self, wait: Callable[..., T], name: str, *args: Any) -> T:
        with self._alone(name):
            return wait(name, *args)

    async def await_(self, wait: Callable[..., T], name: str, *args: Any) -> T:
        with self._alone(name):
            await asyncio.sleep(0)  # A second wait is noticed before this one begins.
            return await self.in_thread(wait, name, *args)

    @contextmanager
    def _alone(self, name: str) -> Iterator[None]:
        self._name(name)
        if self._wait:
            self._end = StepError(
                f"the steps {self._wait!r} and {name!r} wait at once: await one after"
                " the other, or gather() children"
            )
            raise self._end
        self._wait = name
        try:
            yield
        finally:
            self._wait = ""

    # --- memory

    def _name(self, name: str) -> None:
        if self._end:
            raise self._end
        checks.check_name(name, self._names)
        self._names.add(name)

    def _is_new(self, memory: Memory, name: str, kind: str) -> bool:
        """Whether the step has not ended in an earlier run."""
        began = memory.began(name)
        if began and began["kind"] != kind:
            msg = f"the step {name!r} was a {began['kind']}() before: rename it"
            raise StepError(msg)
        return f"step:{name}" not in memory.fields

    def _begin(
        self, memory: Memory, name: str, kind: str, **details: object
    ) -> dict[str, Any]:
        if self._is_new(memory, name, kind) and memory.has_max_age:
            msg = (
                f"the step {name!r} waits in a queue with max_age_ms, which would drop"
                " the job: move the task to another queue"
            )
            raise StepError(msg)
        began = {"kind": kind, "at": int(time.time() * 1000), **details}
        stored: dict[str, Any] = json.loads(
            memory.remember(f"began:{name}", json.dumps(began))
        )
        return stored

    @contextmanager
    def _asking(self) -> Iterator[None]:
        self.asked_at.append(now := time.monotonic())
        try:
            yield
        finally:
            self.asked_at.remove(now)

    async def in_thread(self, function: Callable[..., T], *args: Any) -> T:
        """In an outage, the requests of other jobs may have all threads."""

        def call() -> T:
            queued.close()
            return function(*args)

        with ExitStack() as queued:
            queued.enter_context(self._asking())
            return await in_thread(call)

    @contextmanager
    def _using(self, *, despite_end: bool = False) -> Iterator[Memory]:
        """No step begins after a suspension, such as one in a ``finally``."""
        if self._end and not despite_end:
            raise self._end
        try:
            with self._loading:
                self.memory = self.memory or Memory(
                    self._app.server, self._delivery, self._message.id, self._asking
                )
            yield self.memory
        except Suspended as end:
            self._end = self._end or end
            raise


@contextmanager
def _not_retried() -> Iterator[None]:
    try:
        yield
    except SerializationError as error:
        raise InvalidStepResult(*error.args) from None
