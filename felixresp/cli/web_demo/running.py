"""``felixresp web --demo``: start and stop a temporary server and the shop on it."""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from felixresp.cli.failures import raise_on_signals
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
    raise_on_signals()
    signal.signal(signal.SIGHUP, lambda *_: signal.raise_signal(signal.SIGTERM))
    with ExitStack() as stack:
        try:
            port = stack.enter_context(temporary_server(*_SERVER_FLAGS))
            url = f"redis://127.0.0.1:{port}"
            stack.enter_context(_shop_process(url))
            yield url
        finally:  # A second Ctrl-C must not cut the cleanup short.
            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                signal.signal(number, signal.SIG_IGN)


@contextmanager
def _shop_process(url: str) -> Iterator[None]:
    environment = plain_environment()
    environment.pop("DJANGO_SETTINGS_MODULE", None)  # A worker would load that project.
    with subprocess.Popen(
        module_command("felixresp.cli.web_demo", url),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        cwd=Path(__file__).parent,  # A worker prefers the modules of its directory.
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
