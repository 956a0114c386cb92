"""Run a command, and forward only the signals that did not reach it directly.

A second SIGINT would cut a test's teardown short. With a terminal, the command stays in
our process group, so that a debugger, Ctrl-C and Ctrl-Z work. Without one it gets a
group of its own, because an IDE or CI may signal our whole group. With a terminal,
such a signal to our group arrives twice: nothing tells it from one that is only for us.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

from felixresp.cli import STARTED_WITH_NOHUP
from felixresp.cli.test.leftovers import Leftovers
from felixresp.system.parent import end_with_parent
from felixresp.system.support import IS_LINUX

_FROM_KEYBOARD = {signal.SIGINT, signal.SIGQUIT}
_FORWARDED = {*_FROM_KEYBOARD, signal.SIGTERM, signal.SIGUSR1, signal.SIGUSR2}
# Under nohup, SIGHUP stays ignored, so that the command inherits that.
if not STARTED_WITH_NOHUP:
    _FORWARDED.add(signal.SIGHUP)
_AWAITED = {*_FORWARDED, signal.SIGCHLD}
_WATCHDOG = "import os; os.read(0, 1); os.killpg(0, 9)"


class Runner:
    """Runs the command. Once a Runner exists, only SIGKILL interrupts a start or a
    cleanup."""

    def __init__(self) -> None:
        self._early_signals: list[int] = []
        for number in _FORWARDED:
            signal.signal(number, lambda got, _: self._early_signals.append(got))
        # Without a handler, macOS discards SIGCHLD before sigwait() can see it.
        signal.signal(signal.SIGCHLD, lambda *_: None)

    def run(self, command: Sequence[str], environment: Mapping[str, str]) -> int:
        """Return the exit status, or the negative number of a signal. Raises OSError
        if the command cannot start. After an early signal it is not started."""
        with ExitStack() as stack:
            mask = signal.pthread_sigmask(signal.SIG_BLOCK, _AWAITED)
            stack.callback(signal.pthread_sigmask, signal.SIG_SETMASK, mask)
            if self._early_signals:
                return -self._early_signals[0]

            group = None if _has_terminal() else stack.enter_context(_new_group())
            leftovers = Leftovers()
            process = subprocess.Popen(
                command,
                env=environment,
                close_fds=False,  # For make's jobserver, and a shell's <(...).
                process_group=group,
                preexec_fn=partial(_prepare, os.getpid()),  # noqa: PLW1509  # No threads.
            )
            stack.callback(leftovers.end)

            while process.poll() is None:
                number, is_from_keyboard = _next_signal()
                if number == signal.SIGCHLD:
                    leftovers.reap(process.pid)
                elif group is not None:
                    _signal_group(process, group, number)
                elif not is_from_keyboard:
                    process.send_signal(number)
            return process.returncode


def _has_terminal() -> bool:
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY))
    except OSError:
        return False
    return True


@contextmanager
def _new_group() -> Iterator[int]:
    """Yield a process group whose leader kills it when we end, even by SIGKILL.

    The leader inherits our mask, so it survives the signals that we forward.
    """
    with subprocess.Popen(
        [sys.executable, "-I", "-S", "-c", _WATCHDOG],
        stdin=subprocess.PIPE,
        process_group=0,
    ) as leader:
        yield leader.pid


def _prepare(parent_pid: int) -> None:
    """Reset the signals in the command's process, before the exec."""
    for number in _FORWARDED:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _AWAITED)
    if IS_LINUX:
        end_with_parent(parent_pid)


def _next_signal() -> tuple[int, bool]:
    """Wait for a signal. Also tell whether it came from the keyboard, in which case the
    command has received it too. Only Linux knows the sender."""
    if not IS_LINUX:
        number = signal.sigwait(_AWAITED)
        return number, number in _FROM_KEYBOARD
    info = signal.sigwaitinfo(_AWAITED)
    is_from_kernel = info.si_code > 0
    return info.si_signo, is_from_kernel and info.si_signo in _FROM_KEYBOARD


def _signal_group(process: subprocess.Popen[bytes], group: int, number: int) -> None:
    with suppress(ProcessLookupError, PermissionError):
        # If the command has left the group, as timeout(1) does, signal it separately.
        if os.getpgid(process.pid) != group:
            process.send_signal(number)
        os.killpg(group, number)
