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
    StepError,
    Suspended,
)
from felixresp.tasks.steps import checks, values, waits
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
        with values.not_retried():
            codec.check_result()
        with self._using() as memory:
            is_new = memory.is_new(name, "step")
        return codec, "" if is_new else memory.fields[f"step:{name}"]

    def _check_claim(self) -> None:
        """End the run if the job was cancelled, or another worker has it now."""
        with self._using() as memory:
            memory.check_claim()

    def _store(self, name: str, codec: Codec, began_s: float, value: object) -> str:
        with values.not_retried():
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
            began = memory.begin(name, "gather", count=len(calls), calls=digest)
            if began["calls"] != digest:
                msg = (
                    f"the step {name!r} has other calls than in an earlier run:"
                    " compute their arguments in a step"
                )
                raise StepError(msg)
            join = Join(self._app, memory, name, calls, held, loop)
            return join.results(began["at"] / 1000, lenient)

    def sleep(self, name: str, *args: Any) -> None:
        with self._using() as memory:
            waits.sleep(memory, name, *args)

    def wait_for(self, name: str, *args: Any) -> Any:
        with self._using() as memory:
            return waits.wait_for(memory, name, *args)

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
