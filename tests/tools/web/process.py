"""``felixresp web`` as a process of its own."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.server_process import HOST, ServerProcess

_READY = re.compile(rf"http://{re.escape(HOST)}:(\d+)")


def dashboard(server: str, *flags: str) -> ServerProcess:
    command = sys.executable, "-m", "felixresp", "web", server, "--port", "0", *flags
    return ServerProcess(command, _READY)


@contextmanager
def pages(server: str, *flags: str) -> Iterator[str]:
    """Yields the URL of the dashboard for a server."""
    with dashboard(server, *flags) as running:
        yield f"http://{HOST}:{running.port}"
        assert running.terminate() == 0, running.lines
