"""Start, restart and stop a temporary server: the parent's side."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, nullcontext, suppress
from tempfile import mkdtemp

from felixresp.cli.temporary_server.messages import READY, State, encode_start
from felixresp.client.url import ServerUrl
from felixresp.system.interpreter import module_command

# Test data need not be durable, and should use little disk space.
TEST_FLAGS = (
    "--durability=none",
    "--journal-segment-bytes=1mb",
    "--checkpoint-bytes=1mb",
)
_STOP_TIMEOUT_S = 30


class DidNotStart(Exception):
    """The server did not start. The message contains its output."""

    def __init__(self, message: str, status: int = 1) -> None:
        super().__init__(message)
        self.status = status  # 2 for a mistake in the flags.


class TemporaryServer:
    """A running server with a directory of its own. Raises DidNotStart."""

    def __init__(self, *flags: str) -> None:
        self._flags = flags
        self._parent_pid = os.getpid()
        self._cwd = os.getcwd()  # For the flags' relative paths, also at a restart.
        self._directory = mkdtemp(prefix="felixresp-")
        self._process: subprocess.Popen[str] | None = None
        try:
            self.url = self._start(flags, State())
        except BaseException:
            self.close()
            raise
        self.port = ServerUrl.parse(self.url).port

    @property
    def is_running(self) -> bool:
        """Whether the server runs. Only the process that has started it can tell."""
        return self._process is not None and self._process.poll() is None

    @property
    def is_ours(self) -> bool:
        """Whether this process has started the server. A fork has not."""
        return os.getpid() == self._parent_pid

    def restart(self, state: State) -> None:
        """Kill the server, and start it with its directory, port and flags."""
        self._kill()
        self._start([*self._flags, f"--port={self.port}"], state)

    def close(self) -> None:
        """Stop the server and delete its data. A fork closes only its pipes."""
        if not self.is_ours:
            # The server is not a fork's child, so this closes the pipes and does not
            # wait.
            with self._process or nullcontext():
                return

        if self._process is not None:
            # Closing stdin would not stop the server, because a fork of this process
            # may hold that pipe open.
            self._process.terminate()
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(_STOP_TIMEOUT_S)
        self._kill()
        # A server deletes its own directory, unless it was killed.
        shutil.rmtree(self._directory, ignore_errors=True)

    def _start(self, flags: Sequence[str], state: State) -> str:
        """Start the server, and return its URL.

        Its later output is never read, which is safe: the log drops lines rather than
        block.
        """
        process = self._process = subprocess.Popen(
            module_command("felixresp.cli.temporary_server", self._directory),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            cwd=self._cwd if os.path.isdir(self._cwd) else None,
            env=plain_environment(),
            start_new_session=True,  # The parent may need the server after Ctrl-C.
            text=True,
            errors="replace",
        )
        assert process.stdin is not None
        assert process.stdout is not None

        # If the server has ended already, its output, read below, says why.
        with suppress(BrokenPipeError):
            process.stdin.write(encode_start(flags, state))
            process.stdin.flush()

        output = ""
        for line in process.stdout:
            if line.startswith(READY):
                return line.removeprefix(READY).strip()
            output += line
        msg = f"the server did not start: {output.strip()}"
        raise DidNotStart(msg, max(process.wait(), 1))

    def _kill(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            # Leaving the block closes the pipes and waits for the process.
            with suppress(BrokenPipeError), process:
                process.kill()


@contextmanager
def temporary_server(*flags: str) -> Iterator[int]:
    """Run a server on 127.0.0.1 and yield its port. Raises DidNotStart."""
    with closing(TemporaryServer(*flags)) as server:
        yield server.port


def plain_environment() -> dict[str, str]:
    """This process's environment, without the variables that configure felixresp."""
    ours = "FELIX_", "FELIXRESP_"
    return {k: v for k, v in os.environ.items() if not k.startswith(ours)}
