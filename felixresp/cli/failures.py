"""Error reporting for subcommands: one line, with no password and no traceback."""

from __future__ import annotations

import os
import re
import signal
import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Sequence
from contextlib import suppress
from io import TextIOWrapper
from pathlib import Path
from traceback import extract_tb
from typing import Any, NoReturn

from felixresp.argument_types import StoreOnce
from felixresp.system.out_of_memory import describe_error, lacks_memory
from felixresp.system.processes import SIGPIPE

EXIT_INCOMPLETE = 3  # The status of a tool that has finished, but without some jobs.

_PASSWORD_OPTION = re.compile(r"(?<=password=)[^\s&]+", re.IGNORECASE)
# The group "rest" takes a word without "@" whole, or each ":/" in it would start a new
# search for one.
_SECRET = re.compile(
    r"(?<=:/)(?!/USER:PASSWORD@)/*[^\s/:]*:(?:\S*(?=@)|(?P<rest>\S*))|"
    + _PASSWORD_OPTION.pattern,
    re.IGNORECASE,
)
_URL_SIGN = re.compile(r":/|@|password=")
# In a usage error the URL may be mistyped too, so hide everything from its start on.
_URL_AND_REST = re.compile(rf"""(['"]|(?<!\S)\S*({_URL_SIGN.pattern})).*""", re.DOTALL)
_FLAG = re.compile(r"--[a-z][a-z-]*(?==|$)|-[a-zA-Z]")


class Parser(ArgumentParser):
    """An ArgumentParser whose errors never echo an argument that may be a password.

    A flag without an ``action`` refuses a second value, unless ``last_flag_wins``.
    """

    def __init__(self, *, last_flag_wins: bool = False, **options: Any) -> None:
        super().__init__(**options)
        if not last_flag_wins:
            self.register("action", None, StoreOnce)

    def parse_args(self, args: Any = None, namespace: Any = None) -> Any:
        return self._reject_extra(*self.parse_known_args(args, namespace))

    def parse_intermixed_args(self, args: Any = None, namespace: Any = None) -> Any:
        return self._reject_extra(*self.parse_known_intermixed_args(args, namespace))

    def error(self, message: str) -> NoReturn:
        super().error(_without_url(message))

    def _reject_extra(self, parsed: Namespace, extra: Sequence[str]) -> Namespace:
        if extra:
            flags = (match[0] if (match := _FLAG.match(a)) else "***" for a in extra)
            self.error(f"unrecognized arguments: {' '.join(flags)}")
        return parsed


def _without_url(message: str) -> str:
    return _URL_AND_REST.sub("***", message) if _URL_SIGN.search(message) else message


def _masked(found: re.Match[str]) -> str:
    return "***" if found["rest"] is None else _PASSWORD_OPTION.sub("***", found[0])


def fail(reason: object) -> int:
    """Print the reason and return exit status 1."""
    warn(reason)
    return 1


def warn(reason: object) -> None:
    """Print to standard error. Passwords are masked, because a URL may have been typed
    in place of a file or a key."""
    with suppress(OSError):
        print(f"felixresp: {_SECRET.sub(_masked, str(reason))}", file=sys.stderr)


def note(*lines: str) -> None:
    """Print notes on what the output leaves out: to stderr, after that output."""
    sys.stdout.flush()
    with suppress(OSError):
        for line in lines:
            print(line, file=sys.stderr)


class Terminated(KeyboardInterrupt):
    """SIGTERM has come, after ``raise_on_signals()``."""


def raise_on_signals() -> None:
    """Turn Ctrl-C and SIGTERM into exceptions, for a command that must clean up."""

    def terminate(_number: int, _frame: object) -> NoReturn:
        raise Terminated

    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, terminate)


def end_by_signal(number: int) -> None:
    """End the process by the signal that has stopped the command.

    A shell's loop stops only for a signal. After any exit status, even 130, it would go
    on with its next command.
    """
    with suppress(OSError):  # Ctrl-C also ends the program that reads our stdout.
        sys.stdout.flush()
    signal.raise_signal(number)


def guarded(run: Callable[[], int]) -> int:
    """Call ``run`` and return its exit status, or turn its exception into one."""
    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")

    try:
        try:
            return run()
        finally:
            sys.stdout.flush()
    except KeyboardInterrupt as stop:
        if not isinstance(stop, Terminated):
            signal.signal(signal.SIGINT, signal.SIG_DFL)
            end_by_signal(signal.SIGINT)  # A container's PID 1 survives this.
        return 128 + signal.SIGINT
    except BrokenPipeError:
        _discard_output()
        return 128 + SIGPIPE
    except OSError as error:
        _discard_output()
        what = error.filename or "input or output failed"
        return fail(f"{what}: {error.strerror or error}")
    except Exception as error:
        if lacks_memory(error):
            return fail(describe_error(error))
        frame = extract_tb(error.__traceback__)[-1]
        return fail(
            f"unexpected {type(error).__name__} at {Path(frame.filename).name}:"
            f"{frame.lineno}: {error}; check that the server is of the right kind, and"
            " if it is, report this as a bug"
        )


def _discard_output() -> None:
    """Redirect stdout to /dev/null, or Python would retry the failed flush at exit."""
    with suppress(OSError):
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
