"""A server for one program, as the demonstration or a run of tests. It ends when that
program does, even if it is killed, and its data is gone then.

It is a process of its own, which runs this file.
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
    """Holds what the server said."""


@contextmanager
def temporary_server(*flags: str) -> Iterator[int]:
    """Its port on 127.0.0.1, until the block is left. Raises DidNotStart."""
    with subprocess.Popen(
        module_command("felixresp.cli.temporary_server", "--port", "0", *flags),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env={k: v for k, v in os.environ.items() if not k.startswith("FELIX_")},
        start_new_session=True,  # Ctrl-C is for the program, which still needs it.
        text=True,
    ) as process:
        try:
            yield _port(process)
        finally:
            process.terminate()


def _port(process: subprocess.Popen[str]) -> int:
    """Nothing reads what comes later: the log leaves out lines that nobody takes."""
    assert process.stdout is not None
    said = ""
    for line in process.stdout:
        if found := re.search(r" ready on 127\.0\.0\.1:(\d+)", line):
            return int(found[1])
        said += line
    msg = f"felixresp did not start: {said.strip()}"
    raise DidNotStart(msg)


def _serve(flags: Sequence[str]) -> None:
    """Until SIGTERM, or until the program that holds our input is gone."""
    from felixresp import app  # noqa: PLC0415  # Only the server needs them.
    from felixresp.cli.flags import read  # noqa: PLC0415
    from felixresp.log import announce  # noqa: PLC0415

    Thread(target=_follow, args=(os.getpid(),), daemon=True).start()
    with TemporaryDirectory(prefix="felixresp-") as directory:
        settings = read(["--dir", directory, *flags], {})
        assert settings is not None
        try:
            app.run(settings, announce)
        except app.StartError as error:
            sys.exit(str(error))


def _follow(server: int) -> None:
    os.read(sys.stdin.fileno(), 1)
    os.kill(server, signal.SIGTERM)


if __name__ == "__main__":
    _serve(sys.argv[1:])
