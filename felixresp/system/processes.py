"""Signals, forks and CPU time of processes, on each system."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from felixresp.system.support import IS_LINUX, IS_POSIX

if IS_POSIX:
    import resource

SIGPIPE: Final[int] = getattr(signal, "SIGPIPE", 13)
_INTERRUPT_EVERY_S: Final = 0.1
# Windows never forks.
register_at_fork: Callable[..., None] = getattr(
    os, "register_at_fork", lambda **_: None
)


def end_on_hangup() -> None:
    """End with the terminal, which a process on Windows always does."""
    if hasattr(signal, "SIGHUP"):
        signal.signal(signal.SIGHUP, signal.SIG_DFL)


@contextmanager
def interruptible_waits() -> Iterator[None]:
    """Let no blocking call delay a signal's handler. For a main thread without asyncio.

    Python runs a handler between bytecodes, or after EINTR. So a signal that arrives
    just before a blocking call would wait for its end. After the first signal, a thread
    therefore keeps causing EINTR with SIGURG, which does nothing else.
    """
    if not IS_POSIX:
        yield
        return

    main_thread, ended = threading.get_ident(), threading.Event()
    reading, writing = os.pipe()
    os.set_blocking(writing, False)

    def interrupt() -> None:
        os.read(reading, 1)
        while not ended.wait(_INTERRUPT_EVERY_S):
            signal.pthread_kill(main_thread, signal.SIGURG)

    thread = threading.Thread(target=interrupt, name="interrupt", daemon=True)
    thread.start()
    old_handler = signal.signal(signal.SIGURG, lambda *_: None)
    old_descriptor = signal.set_wakeup_fd(writing, warn_on_full_buffer=False)

    try:
        yield
    finally:
        ended.set()
        signal.set_wakeup_fd(old_descriptor)
        os.close(writing)  # Ends the thread's read.
        thread.join()
        os.close(reading)
        signal.signal(signal.SIGURG, old_handler)


def is_running(pid: int) -> bool:
    """Whether the process exists. Not for Windows, where signal 0 is Ctrl-C."""
    try:
        os.kill(pid, 0)
    except PermissionError:
        return True
    except ProcessLookupError, OverflowError:
        return False
    return True


def list_processes() -> Iterator[tuple[int, int, int]]:
    """The ID, the parent and the group of each process. Only Linux tells."""
    for folder in Path("/proc").glob("[0-9]*") if IS_LINUX else ():
        with suppress(OSError, ValueError):  # The process has ended.
            fields = (folder / "stat").read_bytes().rpartition(b")")[2].split()
            _state, parent, group, *_ = fields
            yield int(folder.name), int(parent), int(group)


def thread_usage() -> resource.struct_rusage:
    """This thread's CPU time; on macOS the whole process's."""
    return resource.getrusage(getattr(resource, "RUSAGE_THREAD", resource.RUSAGE_SELF))
