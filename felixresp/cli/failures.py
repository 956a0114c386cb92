"""How a subcommand fails: with one line that has no password, and no traceback."""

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

_SECRET = re.compile(
    r"(?<=:/)(?!/USER:PASSWORD@)/*[^\s/:]*:\S*(?=@)|(?<=password=)[^\s&]+",
    re.IGNORECASE,
)
# In a wrong call the URL may be mistyped too, so all from its start on is left out.
_URL_AND_REST = re.compile(r"""(['"].*|\S*)(:/|@|password=).*""", re.DOTALL)
_FLAG = re.compile(r"--[a-z][a-z-]*(?==|$)|-[a-zA-Z]")


class Parser(ArgumentParser):
    """Quotes no argument that may be a password."""

    def parse_args(self, args: Any = None, namespace: Any = None) -> Any:
        return self._complete(*self.parse_known_args(args, namespace))

    def parse_intermixed_args(self, args: Any = None, namespace: Any = None) -> Any:
        return self._complete(*self.parse_known_intermixed_args(args, namespace))

    def error(self, message: str) -> NoReturn:
        super().error(_URL_AND_REST.sub("***", message))

    def _complete(self, given: Namespace, extra: Sequence[str]) -> Namespace:
        if extra:
            flags = (found[0] if (found := _FLAG.match(w)) else "***" for w in extra)
            self.error(f"unrecognized arguments: {' '.join(flags)}")
        return given


def fail(reason: object) -> int:
    """Print the reason, and return the exit status. A URL may have been typed in the
    place of a file or a key."""
    with suppress(OSError):
        print(f"felixresp: {_SECRET.sub('***', str(reason))}", file=sys.stderr)
    return 1


def guarded(run: Callable[[], int]) -> int:
    """The exit status of ``run``, or of what it did not handle."""
    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")
    try:
        try:
            return run()
        finally:
            sys.stdout.flush()
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    except BrokenPipeError:
        _discard_output()
        return 128 + signal.SIGPIPE
    except OSError as error:
        _discard_output()
        place = error.filename or "input or output failed"
        return fail(f"{place}: {error.strerror or error}")
    except Exception as error:
        place = extract_tb(error.__traceback__)[-1]
        return fail(
            f"unexpected {type(error).__name__} at {Path(place.filename).name}:"
            f"{place.lineno}: {error}; check that the server is of the right kind, and"
            " if it is, report this as a bug"
        )


def _discard_output() -> None:
    """Python would try to write what is buffered again when it exits."""
    with suppress(OSError):
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
