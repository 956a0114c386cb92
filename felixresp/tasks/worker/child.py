"""A process that runs tasks. Its jobs come from the supervisor."""

from __future__ import annotations

import asyncio
import ctypes
import logging
import os
import pickle
import signal
import socket
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Any

from felixresp.tasks.app import App
from felixresp.tasks.execution import Delivery, Run, Settlement
from felixresp.tasks.queues import GROUP
from felixresp.tasks.worker import link
from felixresp.tasks.worker.options import Options, log, set_up_logging
from felixresp.tasks.worker.timeouts import Watchdog
from felixresp.worker.failures import Failure
from felixresp.worker.handlers import Handlers, Outcome
from felixresp.worker.signals import independent_children

_PR_SET_PDEATHSIG = 1
_BROKEN_DELAY_MS = 60_000


def main() -> None:
    parent, socket_fd, activity_fd = map(int, sys.argv[1:])
    # The kernel ends this process with its parent, even while a task holds the GIL.
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    if os.getppid() != parent:
        return
    for number in (signal.SIGTERM, signal.SIGINT):  # systemd signals every process.
        signal.signal(number, lambda *_: None)  # SIG_IGN would outlast a task's exec.
    channel = _Channel(socket_fd)
    messages = channel.receive()
    options, sys.path[:] = next(messages)
    app = load_app(options)
    set_up_logging(options.log_level)
    activity = link.Activity(activity_fd, options.concurrency)
    os.close(activity_fd)
    with asyncio.Runner() as runner, independent_children(app):
        child = _Child(app, channel, runner.get_loop(), activity)
        queues = [app.queues[name] for name in options.queues or app.queues]
        channel.send(link.Ready(app.url, queues))
        child.serve(messages)


def load_app(options: Options) -> App:
    """Exits with a message, or with the traceback of the application's error."""
    module, _, name = options.app.partition(":")
    try:
        app = getattr(import_module(module), name or "app", None)
    except ModuleNotFoundError as error:
        if not f"{module}.".startswith(f"{error.name}."):
            raise
        sys.exit(f"felixresp: there is no module {module}: start in its directory")
    if not isinstance(app, App) and callable(app):
        app = app()
    if not isinstance(app, App):
        sys.exit(f"felixresp: {module} has no App named {name or 'app'}")
    if not app.queues:
        sys.exit(f"felixresp: the app has no task: import their modules in {module}")
    if unknown := set(options.queues) - app.queues.keys():
        known = ", ".join(app.queues)
        sys.exit(f"felixresp: the app has no queue {min(unknown)}; it has {known}")
    if options.url:
        app.url = options.url
    return app


class _Channel:
    def __init__(self, descriptor: int) -> None:
        self._socket = socket.socket(fileno=descriptor)
        self._socket.set_inheritable(False)
        self._socket.settimeout(None)
        self._sending = threading.Lock()

    def receive(self) -> Iterator[Any]:
        """Ends when the supervisor closes the socket."""
        with suppress(ConnectionError), self._socket.makefile("rb") as stream:
            while length := stream.read(link.LENGTH.size):
                yield pickle.loads(stream.read(*link.LENGTH.unpack(length)))

    def send(self, message: object) -> None:
        data = link.frame(message)
        with self._sending, suppress(ConnectionError):
            self._socket.sendall(data)


class _Child:
    """Plain tasks run in threads, ``async`` ones in the main thread's event loop."""

    def __init__(
        self,
        app: App,
        channel: _Channel,
        loop: asyncio.AbstractEventLoop,
        activity: link.Activity,
    ) -> None:
        self._app = app
        self._channel = channel
        self._handlers = Handlers(loop, len(activity.began))
        self._watchdog = Watchdog(loop, activity, channel.send)

    def serve(self, messages: Iterator[list[tuple[int, link.Assignment]]]) -> None:
        ended: Future[None] = Future()

        def receive() -> None:
            try:
                for batch in messages:
                    for slot, job in batch:
                        self._start(slot, job)
            finally:
                ended.set_result(None)

        for target in (receive, self._watchdog.watch):
            threading.Thread(target=target, daemon=True).start()
        self._handlers.run_loop_until(ended)

    def _start(self, slot: int, job: link.Assignment) -> None:
        try:
            run = Run(self._app, Delivery.read(job.queue, job.stream, job.entry))
            settlement = run.refusal
            if settlement is None and job.error is not None:
                settlement = run.failed(job.error)
            if settlement is not None:
                self._finish(slot, run, settlement, None)
                return
        except BaseException as error:
            self._broken(slot, job, Failure(error))
            return
        call = partial(self._acall if run.is_async else self._call, slot, run)
        self._handlers.start(call).add_done_callback(partial(self._check, slot, job))

    def _call(self, slot: int, run: Run) -> None:
        began = _announce(run)
        self._finish(slot, run, self._watchdog.call(slot, run), began)

    async def _acall(self, slot: int, run: Run) -> None:
        began = _announce(run)
        self._finish(slot, run, await self._watchdog.acall(slot, run), began)

    def _finish(
        self, slot: int, run: Run, settlement: Settlement, began: float | None
    ) -> None:
        if self._handlers.is_forked():  # A task's own child has returned from it.
            os._exit(0 if settlement.outcome == "done" else 1)
        with suppress(Exception):  # An application's log handler may raise.
            _report(run, settlement, began)
        self._channel.send(link.Finished(slot, settlement.commands))

    def _check(self, slot: int, job: link.Assignment, done: Future[Outcome]) -> None:
        if isinstance(failure := done.result(), Failure):
            self._broken(slot, job, failure)

    def _broken(self, slot: int, job: link.Assignment, failure: Failure) -> None:
        """The failure came from outside the task, so no retry policy applies."""
        failure.log(job.stream, job.entry[0])
        nack = "XNACK", job.stream, GROUP, "FAIL", "IDS", 1, job.receipt
        options = "DELAY", _BROKEN_DELAY_MS, "REASON", failure.reason
        self._channel.send(link.Finished(slot, [(*nack, *options)]))


def _announce(run: Run) -> float:
    log.debug("%s started", _label(run))
    return time.monotonic()


def _report(run: Run, settlement: Settlement, began: float | None) -> None:
    took = "" if began is None else f" after {time.monotonic() - began:.3f} s"
    failure, delay_s = settlement.failure, settlement.delay_s
    if failure is None:
        log.info("%s %s%s", _label(run), settlement.outcome, took)
        return
    level, what = {
        "retry": (logging.WARNING, f"failed{took}, retry in {delay_s:.0f} s"),
        "dead": (logging.ERROR, f"failed{took}, now a dead letter"),
        "postponed": (logging.WARNING, f"postponed for {delay_s:.0f} s"),
    }[settlement.outcome]
    error = failure.error
    trace = (type(error), error, error.__traceback__) if failure.has_trace else None
    summary = _printable(failure.summary)
    log.log(level, "%s %s: %s", _label(run), what, summary, exc_info=trace)


def _label(run: Run) -> str:
    job = _printable(f"{run.message.task[:200]} {run.message.id[:100]}")
    return f"{job} attempt {run.delivery.attempt}"


def _printable(text: str) -> str:
    """A job's text must not forge log lines."""
    return text if text.isprintable() else repr(text)
