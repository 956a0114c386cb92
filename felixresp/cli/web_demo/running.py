"""``felixresp web --demo``: start and stop a temporary server and the shop on it."""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NoReturn

from felixresp.cli.failures import Terminated
from felixresp.cli.temporary_server import (
    DidNotStart,
    plain_environment,
    temporary_server,
)
from felixresp.system.interpreter import module_command

_SERVER_FLAGS = ("--durability=none", "--journal-segment-bytes=4mb")


@contextmanager
def running_shop() -> Iterator[str]:
    """Yield the server's URL once it has the first orders. Raises DidNotStart.

    The caller must exit afterwards, because the signals that stop it stay ignored.
    """
    # Defer stop signals until both processes have started: an exception during a start
    # would leave a process that nothing waits for.
    deferred: list[int] = []
    _on_stop_signals(lambda number, _: deferred.append(number))

    with temporary_server(*_SERVER_FLAGS) as port:
        url = f"redis://127.0.0.1:{port}"
        with _shop_process(url):
            try:
                _on_stop_signals(_interrupt)
                if deferred:
                    signal.raise_signal(deferred[0])
                yield url
            finally:
                _on_stop_signals(signal.SIG_IGN)


def _on_stop_signals(handler: Callable[[int, object], None] | signal.Handlers) -> None:
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, handler)


def _interrupt(number: int, _frame: object) -> NoReturn:
    _on_stop_signals(signal.SIG_IGN)  # A second Ctrl-C must not cut the cleanup short.
    raise KeyboardInterrupt if number == signal.SIGINT else Terminated


@contextmanager
def _shop_process(url: str) -> Iterator[None]:
    environment = plain_environment()
    environment.pop("DJANGO_SETTINGS_MODULE", None)  # A worker would load that project.

    with subprocess.Popen(
        module_command("felixresp.cli.web_demo", url),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        # A worker imports from its current directory first, so avoid the user's.
        cwd=Path(__file__).parent,
        env=environment,
        start_new_session=True,
    ) as process:
        try:
            assert process.stdout is not None
            if not process.stdout.readline():
                msg = "the demo's shop did not start"
                raise DidNotStart(msg)
            yield
        finally:
            process.kill()  # The worker's own processes end with it.
            process.wait()
