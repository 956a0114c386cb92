"""The arguments, environment and exit status of ``felixresp test``."""

from __future__ import annotations

import argparse
import os
import signal
from collections.abc import Sequence
from contextlib import closing

from felixresp.cli.failures import Parser, warn
from felixresp.cli.temporary_server import TEST_FLAGS, DidNotStart, TemporaryServer
from felixresp.system.support import require_posix

_URL_VARIABLES = "REDIS_URL", "FELIXRESP_URL"
_NOT_EXECUTABLE, _NOT_FOUND = 126, 127  # As in a shell.
_DESCRIPTION = (
    "Start an empty server on a free port, run a command with its URL in REDIS_URL and"
    " FELIXRESP_URL, and then delete the server. Signals go to the command, and the"
    " exit status is the command's."
)
_EPILOG = (
    "The server's flags come first and end at --, as in: felixresp test --group-mode"
    " redis -- npm test. The server ignores all FELIX_ variables."
)


def parser() -> argparse.ArgumentParser:
    result = Parser(
        prog="felixresp test",
        usage="felixresp test [--SETTING VALUE ... --] COMMAND [ARGUMENT ...]",
        description=_DESCRIPTION,
        epilog=_EPILOG,
    )
    result.add_argument(
        "command",
        nargs=argparse.REMAINDER,
        metavar="COMMAND",
        help="the test runner and its arguments, such as: python -m unittest",
    )
    return result


def _parse(argv: Sequence[str]) -> tuple[Sequence[str], Sequence[str]]:
    """Return the server's flags and the command. Exits on a usage error or --help."""
    flags, command = split_arguments(argv)
    if {"-h", "--help"} & set(flags):
        parser().print_help()
        parser().exit()
    if not command:
        where = "after the server's flags and --" if flags else "to run"
        parser().error(f"name the command {where}")
    return flags, command


def run(argv: Sequence[str]) -> int:
    flags, command = _parse(argv)
    require_posix("the server")
    try:
        status = _run_beside_server(flags, command)
    except DidNotStart as error:
        warn(error)
        return error.status
    if status == -signal.SIGINT:
        raise KeyboardInterrupt  # So that a shell's loop stops too.
    return status if status >= 0 else 128 - status


def split_arguments(argv: Sequence[str]) -> tuple[Sequence[str], Sequence[str]]:
    """Return the server's flags and the command."""
    if not argv or not argv[0].startswith("-"):
        return (), argv
    end = argv.index("--") if "--" in argv else len(argv)
    return argv[:end], argv[end + 1 :]


def _run_beside_server(flags: Sequence[str], command: Sequence[str]) -> int:
    """Return the command's exit status, or the negative number of a signal."""
    from felixresp.cli.test.runner import Runner  # noqa: PLC0415  # Not for Windows.

    runner = Runner()
    with closing(TemporaryServer(*TEST_FLAGS, *flags)) as server:
        try:
            status = runner.run(command, _environment(server.url))
        except FileNotFoundError:
            warn(f"{command[0]}: command not found")
            return _NOT_FOUND
        except OSError as error:
            warn(f"{command[0]}: {error.strerror}")
            return _NOT_EXECUTABLE
        if not server.is_running:
            warn("the server has ended before the command")
        return status


def _environment(url: str) -> dict[str, str]:
    environment = os.environ | dict.fromkeys(_URL_VARIABLES, url)
    # With this set, the pytest fixtures warn that they start a second server.
    environment["FELIXRESP_TEST"] = "1"
    # The password belongs to the server whose URL was just replaced.
    environment.pop("FELIXRESP_PASSWORD", None)
    return environment
