"""Start, signal and describe the worker's processes, each a group of its own."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Sequence
from contextlib import suppress


async def spawn(module: str, descriptors: Sequence[int]) -> asyncio.subprocess.Process:
    """Run a module's ``main`` in a new process.

    The process has its own session, so Ctrl-C does not reach it, and it can be killed
    together with its children.
    """
    code = f"from {module} import main; main()"
    return await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-c", code, *map(str, (os.getpid(), *descriptors))),
        stdin=asyncio.subprocess.DEVNULL,
        pass_fds=descriptors,
        start_new_session=True,
    )


def kill_group(group_id: int) -> None:
    signal_group(group_id, signal.SIGKILL)


def signal_group(group_id: int, number: int) -> None:
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(group_id, number)


def describe_exit(status: int) -> str:
    if status < 0:
        return f"was killed by signal {-status} ({signal.strsignal(-status)})"
    return f"exited with status {status}"
