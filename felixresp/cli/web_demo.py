"""``felixresp web --demo``: a temporary server, on which a small shop runs."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from felixresp.cli.temporary_server import temporary_server
from felixresp.system.interpreter import module_command
from felixresp.tools.web import demo

SERVER_FLAGS = ("--durability=none", "--journal-segment-bytes=4mb")


@contextmanager
def running_shop() -> Iterator[str]:
    """Run the server and the shop, and yield the server's URL. Raises DidNotStart."""
    with temporary_server(*SERVER_FLAGS) as port:
        url = f"redis://127.0.0.1:{port}"
        with subprocess.Popen(
            module_command(demo.__name__, url),
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd=Path(demo.__file__).parent,  # A worker imports from its directory.
            env={k: v for k, v in os.environ.items() if not k.startswith("FELIX")},
            start_new_session=True,
        ):
            yield url
