"""A throwaway server for the demos and the pytest fixtures.

The server is a child process that runs this file. It exits and deletes its data when
the parent exits, even if the parent is killed.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from tempfile import TemporaryDirectory
from threading import Thread

from felixresp.system.interpreter import module_command


class DidNotStart(Exception):
    """The message contains the server's output."""


@contextmanager
def temporary_server(*flags: str) -> Iterator[int]:
    """Run a server on 127.0.0.1 and yield its port. Raises DidNotStart."""
    with subprocess.Popen(
        module_command("felixresp.cli.temporary_server", "--port", "0", *flags),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env=plain_environment(),
        start_new_session=True,  # The parent may still need the server after Ctrl-C.
        text=True,
    ) as process:
        assert process.stdin is not None
        try:
            port = _read_port(process)
            try:
                yield port
            finally:  # A fork of ours may hold the server's stdin open.
                process.terminate()
                process.wait()
        finally:  # SIGTERM would make a server that is starting leave its directory.
            process.stdin.close()
            process.wait()


def plain_environment() -> dict[str, str]:
    """This process's environment, without the variables that configure felixresp."""
    ours = "FELIX_", "FELIXRESP_"
    return {k: v for k, v in os.environ.items() if not k.startswith(ours)}


def _read_port(process: subprocess.Popen[str]) -> int:
    """Wait for the ready line and return the port. Later output is never read, which
    is safe: the log drops lines rather than block."""
    assert process.stdout is not None
    output = ""
    for line in process.stdout:
        if match := re.search(r" ready on 127\.0\.0\.1:(\d+)", line):
            return int(match[1])
        output += line
    msg = f"felixresp did not start: {output.strip()}"
    raise DidNotStart(msg)


def _serve(flags: Sequence[str]) -> None:
    """Serve until SIGTERM, or until the parent exits and so closes our stdin."""
    from felixresp import app  # noqa: PLC0415  # Only the child needs these.
    from felixresp.cli.flags import read  # noqa: PLC0415
    from felixresp.log import announce  # noqa: PLC0415

    def on_ready(line: str) -> None:
        Thread(target=_stop_with_parent, args=(os.getpid(),), daemon=True).start()
        announce(line)

    with TemporaryDirectory(prefix="felixresp-") as directory:
        settings = read(["--dir", directory, *flags], {})
        assert settings is not None
        try:
            app.run(settings, on_ready)
        except app.StartError as error:
            sys.exit(str(error))


def _stop_with_parent(pid: int) -> None:
    os.read(sys.stdin.fileno(), 1)
    os.kill(pid, signal.SIGTERM)


if __name__ == "__main__":
    _serve(sys.argv[1:])
