"""The supervisor's end of one child process: its start, its messages and its exit."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Final

import felixresp
from felixresp.clock import seconds
from felixresp.log import RESTARTED, log_line
from felixresp.shards.child import (
    ALIVE,
    ASK_FOR_LIFE,
    ASK_FOR_MAP,
    DESCRIPTORS,
    HOLD_POPS,
    MESSAGE_BYTES_MAX,
    POPS_HELD,
    SAVED,
    write_launch,
)
from felixresp.storage.survey import Report
from felixresp.system.liveness import STARTING
from felixresp.system.memory_file import file_in_memory

_SYSTEMD: Final = ("NOTIFY_SOCKET", "WATCHDOG_PID")

Role = tuple[str, int]  # "shard" or "router", and its number.


class Supervised:
    """A running child. ``wake`` is called when it has become ready, or has ended."""

    def __init__(
        self,
        name: str,
        module: Sequence[str],
        launch: bytes,
        *,
        listeners: Sequence[int],
        rejoins: bool,
        wake: Callable[[], object],
    ) -> None:
        """``module`` is what follows ``python -m``. A child that ``rejoins`` waits out
        trouble with the store that would fail a first start. Raises OSError."""

        self.name = name
        self.started_s = seconds()
        self.ready = False  # The process accepts clients, if only to proxy them.
        # Why it is not ready, as it last answered; empty once it has its data.
        self.unready = STARTING
        self.answers = 0  # How many liveness probes it has answered.
        self.owns = False  # The process serves a shard, and is not just a standby.
        self.report: Report | None = None  # The newest one, until it is taken.
        self.asked_to_stop = False
        self.asks_for_shutdown = False
        self.awaits_saves = False  # True for a router from HOLD_POPS until POPS_HELD.
        # The names of the settings that CONFIG REWRITE has saved, until the supervisor
        # takes them.
        self.saved: list[str] | None = None

        self._wake = wake
        self._has_reported = False
        self._sent = b""  # The last map that was sent to it.
        self._watchdog_s = self._alive_s = inf
        self._heard_s = inf  # When it last sent a message, or was asked to stop.

        self._channel, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._file = open(file_in_memory(), "wb", buffering=0)  # noqa: SIM115
        with theirs:
            self.update(launch)
            own = self._file.fileno(), theirs.fileno()
            environment = {k: v for k, v in os.environ.items() if k not in _SYSTEMD}
            environment[DESCRIPTORS] = " ".join(map(str, own))
            if rejoins:
                environment[RESTARTED] = "1"
            self._process = subprocess.Popen(
                [sys.executable, *_path_flags(), "-m", *module],
                stdin=subprocess.DEVNULL,
                env=environment,
                pass_fds=(*own, *listeners),
                # Only the supervisor gets Ctrl-C, and stops its children in order.
                process_group=0,
            )

        self._channel.setblocking(False)
        asyncio.get_running_loop().add_reader(self._channel, self._read_messages)

    def status(self) -> int | None:
        """The exit status, negative for a signal; None while it runs."""
        status = self._process.poll()
        if status is not None:
            self._read_messages()
            self._close()
            self._file.close()
        return status

    def update(self, launch: bytes) -> None:
        """Give the child these settings for a restart in place. Raises OSError."""
        write_launch(self._file.fileno(), launch)

    def hang_up(self) -> None:
        """Pass SIGHUP on, unless the child has yet to set its handlers: the signal
        would end it."""
        if self._has_reported:
            self._process.send_signal(signal.SIGHUP)

    def hold_pops(self) -> None:
        with suppress(OSError):
            self._channel.send(HOLD_POPS)
            self.awaits_saves = True

    def stop(self) -> None:
        if not self.asked_to_stop:
            self.asked_to_stop, self._heard_s = True, seconds()
            self._process.send_signal(signal.SIGTERM)

    def send_map(self, message: bytes) -> None:
        """Send the map if it is new. If the child's socket is full, a later call sends
        the newest map."""
        if message != self._sent:
            with suppress(OSError):
                self._channel.send(message)
                self._sent = message

    @property
    def can_answer(self) -> bool:
        """Whether the child can answer a probe: not while Python starts, nor after its
        exit."""
        return self._has_reported and self._channel.fileno() >= 0

    def ask(self) -> None:
        """Send a liveness probe. The answer counts up ``answers``, and updates
        ``unready``."""
        if self.can_answer:
            with suppress(OSError):
                self._channel.send(ASK_FOR_LIFE)

    def kill_if_hung(self, stop_silence_s: float) -> None:
        """Do for the child what systemd's watchdog does for a single server. One that
        is to stop may take any time, as long as it answers."""
        is_hung = seconds() - self._alive_s > self._watchdog_s
        if self.asked_to_stop:
            self.ask()
            is_hung |= seconds() - self._heard_s > stop_silence_s
        if is_hung:
            self._alive_s = self._heard_s = inf
            log_line(f"{self.name} hangs, and is killed", "error")
            self._process.send_signal(signal.SIGKILL)

    def _read_messages(self) -> None:
        while self._channel.fileno() >= 0:
            try:
                message = self._channel.recv(MESSAGE_BYTES_MAX)
            except BlockingIOError:
                return
            except ConnectionResetError:  # The child exited with a map unread.
                continue
            if not message:
                self._close()
                self._wake()

            self._heard_s = seconds()
            # ALIVE may come from the child's listening thread while its loop is
            # blocked, so it does not reset the watchdog.
            if not message.startswith(ALIVE.encode()):
                self._alive_s, self._has_reported = seconds(), True
            for line in message.decode().split("\n"):
                self._handle_line(line)

    def _handle_line(self, line: str) -> None:
        name, _, value = line.partition("=")
        if line == ASK_FOR_MAP:  # The child has started, or restarted in place.
            self._sent, self.owns, self._watchdog_s = b"", False, inf
            self.unready, self.answers = STARTING, self.answers + 1
            self._wake()
        elif name == ALIVE:
            self.unready, self.answers = value, self.answers + 1
        elif name == "READY":
            self.ready = True
            self._wake()
        elif name == "WATCHDOG_USEC":
            self._watchdog_s = int(value) / 1_000_000
        elif name == "REPORT":
            self.owns, self.report = True, Report(*json.loads(value))
        elif name == SAVED:
            self.saved = [*(self.saved or ()), *value.split()]
            self._wake()
        elif line == POPS_HELD:
            self.awaits_saves = False
            self._wake()
        elif name == "SHUTDOWN":
            self.asks_for_shutdown = True

    def _close(self) -> None:
        if self._channel.fileno() >= 0:
            asyncio.get_running_loop().remove_reader(self._channel)
            self._channel.close()


def _path_flags() -> Sequence[str]:
    """Keep the working directory out of the child's import path, unless felixresp
    itself was found there."""
    home = Path(felixresp.__file__).parent.parent
    return () if home.samefile(os.curdir) else ("-P",)
