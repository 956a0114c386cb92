"""A temporary server that a test starts, empties and restarts."""

from __future__ import annotations

import atexit
import os
import re
from contextlib import ExitStack, suppress
from datetime import timedelta
from typing import Self

from felixresp.cli.temporary_server import (
    TEST_FLAGS,
    DidNotStart,
    State,
    TemporaryServer,
)
from felixresp.system.support import IS_POSIX
from felixresp.testing.control import Control, ServerError, control_of

_PAUSE_MS = 120_000  # Long enough for SAVE; the pause ends when the server is killed.
_NO_SERVER = "felixresp's server needs Linux or macOS; on Windows, run the tests in WSL"

running: dict[str, Server] = {}  # By URL.


class Server:
    """Starts an empty server on a free port, for the tests of any runner.

    The server has a temporary directory, and ignores all ``FELIX_`` variables. It ends
    with ``close()`` or a ``with`` block, and at the latest with this process.

    Args:
        *flags: Flags of the server, such as ``"--group-mode=redis"``. ``--dir``,
            ``--store`` and ``--shards`` are refused. The clock and outages need the
            default, ``--durability=none``.

    Attributes:
        url (str): The server's URL, with the password of ``--requirepass``.

    Raises:
        ServerError: The server did not start. Each method raises it too, if the server
            does not answer or refuses.

    Examples:
        ```python
        import redis

        from felixresp.testing import Server


        def test_a_lock_expires():
            with Server() as server, redis.from_url(server.url) as r:
                r.set("lock", "alice", ex=60)
                server.advance(61)
                assert r.get("lock") is None
        ```
    """

    def __init__(self, *flags: str) -> None:
        if not IS_POSIX:
            raise ServerError(_NO_SERVER)
        try:
            self._process = TemporaryServer(*TEST_FLAGS, *flags)
        except DidNotStart as error:
            raise ServerError(str(error)) from None

        self.url = self._process.url
        self._held = ExitStack()
        self._controls: dict[int, Control] = {}  # By PID, since a runner may fork.
        running[self.url] = self
        atexit.register(self.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def advance(self, seconds: float | timedelta) -> None:
        """Move the server's clock ahead, in one step.

        When this returns, the claims, backoffs, delays and keys that were due have
        expired, and blocked calls have timed out. The test's own clock does not move.

        Args:
            seconds: How far, in seconds or as a ``timedelta``. It is rounded to
                milliseconds.

        Raises:
            ValueError: The time is negative.
        """
        self._control().advance(seconds)

    def reset(self) -> None:
        """Delete all keys, and return to the real time. Settings and users stay."""
        self._control().reset()

    def restart(self) -> None:
        """Crash the server, and return when it is back at the same URL.

        The server is killed with SIGKILL, so all connections break. It keeps each write
        that it has acknowledged, as a durable server does. It also keeps its settings
        and users, and its clock stays as far ahead as it was. As in any crash, running
        jobs are redelivered, unless their group has ``durable-claims``.

        With ``--aclfile`` it applies the edits of that file.
        Afterwards ``advance`` and ``reset`` sign in again, as the default user with
        ``requirepass``. So they fail if an ACL rule has locked that user.

        Raises:
            ServerError: An ``outage`` is going on, or this is a fork of the process
                that has started the server.
        """
        self._require_open()
        if not self._process.is_ours:
            msg = "only the process that has started the server can restart it"
            raise ServerError(msg)

        with control_of(self.url) as control:
            # An outage allows one connection. After the restart, a client could take
            # it before the control connection is back.
            if control.outages:
                msg = "restart the server before or after the outage, not within it"
                raise ServerError(msg)

            state = _read_state(control)
            _save(control)
            try:
                self._process.restart(state)
            except DidNotStart as error:
                raise ServerError(str(error)) from None
            # If an ACL rule locks the control connection out, its next use raises.
            with suppress(ServerError):
                control.reconnect(state.settings["requirepass"])

    def close(self) -> None:
        """Stop the server, and delete its data."""
        atexit.unregister(self.close)
        if running.get(self.url) is self:
            del running[self.url]
        self._held.close()
        self._process.close()

    def _control(self) -> Control:
        """Connect at the first use, so that until then the test's clients are alone."""
        self._require_open()
        pid = os.getpid()
        if pid not in self._controls:
            self._controls[pid] = self._held.enter_context(control_of(self.url))
        return self._controls[pid]

    def _require_open(self) -> None:
        if running.get(self.url) is not self:  # Another server may have its port now.
            msg = "the server is closed"
            raise ServerError(msg)


def _read_state(control: Control) -> State:
    words = [os.fsdecode(word) for word in control.send(("CONFIG", "GET", "*"))]
    ahead = re.search(rb"clock_ahead_ms:(\d+)", control.send(("INFO", "server")))
    settings = dict(zip(words[::2], words[1::2], strict=True))
    return State(settings, int(ahead[1]) if ahead else 0)


def _save(control: Control) -> None:
    """Make all writes durable, and let the server acknowledge no further ones."""
    # Pause first, or a write that is acknowledged after the SAVE could be lost in the
    # kill.
    control.send(("CLIENT", "PAUSE", _PAUSE_MS, "WRITE"))
    try:
        control.send(("SAVE",))
    except ServerError:
        with suppress(ServerError):
            control.send(("CLIENT", "UNPAUSE"))
        raise
