"""How the program begins and ends: signals first, then what takes time to load."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable, Mapping, Sequence
from importlib import import_module
from types import FrameType

_NO_SYSTEM = (
    "it runs on Linux; this system has not the calls that keep data safe:"
    " start it in a Linux container or virtual machine"
)
# A terminal that closes and programs that rotate logs send these.
_WITHOUT_EFFECT = ("SIGHUP", "SIGUSR1", "SIGUSR2")


def main(argv: Sequence[str] | None = None) -> int:
    """The exit status: 0, 1 for a start that failed, 2 for a wrong call."""
    _set_signals()
    _fill_standard_files()
    if not hasattr(os, "posix_fadvise"):
        print(f"felixresp: {_NO_SYSTEM}", file=sys.stderr)
        return 1
    from felixresp.system.proctitle import hide_passwords  # noqa: PLC0415

    hide_passwords()
    words = sys.argv[1:] if argv is None else argv
    if words and words[0] in (*_SUBCOMMANDS, *_MODULES):
        from felixresp.cli.failures import guarded  # noqa: PLC0415

        return guarded(lambda: _run_subcommand(words[0], words[1:]))
    from felixresp.cli import flags  # noqa: PLC0415  # Ctrl-C may come while it is loaded.
    from felixresp.log import announce, log_line, put  # noqa: PLC0415

    settings = flags.read(words, os.environ)
    if settings is None:
        from felixresp.cli import demo  # noqa: PLC0415

        signal.signal(signal.SIGHUP, signal.SIG_DFL)
        signal.signal(signal.SIGINT, signal.default_int_handler)  # It tidies up.
        return demo.run()
    from felixresp import app  # noqa: PLC0415  # --help and --version need no server.

    try:
        app.run(settings, announce)
    except app.StartError as error:
        log_line(str(error), "error")
        if settings.logfile:  # Whoever started it looks here first.
            put(sys.stderr, f"felixresp: {error}")
        return 1
    return 0


def _run_subcommand(name: str, words: Sequence[str]) -> int:
    if name in _SUBCOMMANDS:
        return _SUBCOMMANDS[name](words)
    return int(import_module(f"felixresp.{_MODULES[name]}").run(words))


def _move(words: Sequence[str]) -> int:
    from felixresp.cli import move  # noqa: PLC0415

    return _fill_store(move.run, words)


def _restore(words: Sequence[str]) -> int:
    from felixresp.cli import move  # noqa: PLC0415

    return _fill_store(move.restore, words)


def _fill_store(run: Callable[[Sequence[str]], str], words: Sequence[str]) -> int:
    from felixresp.storage.base import StoreError  # noqa: PLC0415

    try:
        print(run(words))
    except StoreError as error:
        print(f"felixresp: {error}", file=sys.stderr)
        return 1
    return 0


def _ping(words: Sequence[str]) -> int:
    from felixresp.cli import ping  # noqa: PLC0415

    try:
        ping.run(words, os.environ)
    except ping.NotReady as reason:
        print(f"not ready: {reason}", file=sys.stderr)
        return 1
    print("ready")
    return 0


# Each gets the words behind its name, and returns the exit status.
_SUBCOMMANDS: Mapping[str, Callable[[Sequence[str]], int]] = {
    "move": _move,
    "ping": _ping,
    "restore": _restore,
}
# The same, by the module whose ``run`` that is.
_MODULES: Mapping[str, str] = {
    "backup": "cli.backup",
    "completion": "cli.completion",
    "copy": "cli.copy.command",
    "dead": "cli.admin.dead",
    "explain": "cli.admin.explain",
    "queues": "cli.admin.queues",
    "web": "cli.web",
}


def _set_signals() -> None:
    """Until the server takes them, Ctrl-C and SIGTERM end the process at once and in
    silence."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    if os.getpid() == 1:  # In a container: such a process only gets what it handles.
        signal.signal(signal.SIGINT, _end_at_once)
        signal.signal(signal.SIGTERM, _end_at_once)
    for name in _WITHOUT_EFFECT:
        if hasattr(signal, name):
            signal.signal(getattr(signal, name), signal.SIG_IGN)


def _end_at_once(number: int, _: FrameType | None) -> None:
    os._exit(128 + number)


def _fill_standard_files() -> None:
    """One that was closed leaves its number to the next file that is opened, and what a
    library writes to standard error would go into the journal."""
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        try:
            os.fstat(number)
        except OSError:
            os.open(os.devnull, os.O_RDWR)  # It gets the lowest free number.
            file = open(number, "w" if number else "r", closefd=False)  # noqa: SIM115
            setattr(sys, name, file)  # Python has left it None.
