"""How the program begins and ends: signals first, then what takes time to load."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Sequence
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
    from felixresp.cli.subcommands import SUBCOMMANDS  # noqa: PLC0415
    from felixresp.system.proctitle import hide_passwords  # noqa: PLC0415

    hide_passwords()
    words = sys.argv[1:] if argv is None else argv
    if words and words[0] in SUBCOMMANDS:
        from felixresp.cli.failures import guarded  # noqa: PLC0415

        return guarded(lambda: SUBCOMMANDS[words[0]].load().run(words[1:]))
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
