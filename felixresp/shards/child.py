"""What the supervisor hands to a child process, and the child's end of that.

A child inherits a socket, and a file in memory with its settings. The file keeps
passwords out of ``ps``, and outlasts a restart in place. The supervisor updates it with
what CONFIG REWRITE saves. Over the socket the child receives each new map, and sends
what a server would tell systemd. A child ends at once when the socket closes.
"""

from __future__ import annotations

import asyncio
import fcntl
import json
import logging
import os
import signal
import socket
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from threading import Event, Thread
from typing import Any, Final

from felixresp.config import SETTINGS, Settings
from felixresp.log import LogHandler, name_process, open_log
from felixresp.shard_map import Process, Shard, ShardMap
from felixresp.system.liveness import when_alive
from felixresp.system.systemd import notify_through

# The environment variable with the descriptors of the file and the socket.
DESCRIPTORS: Final = "FELIXRESP_SUPERVISOR"
ASK_FOR_MAP: Final = "MAP=1"
ASK_FOR_LIFE: Final = b"?"  # A liveness probe, which the supervisor sends to a child.
ALIVE: Final = "ALIVE"  # The probe's answer. Its value is why the child is not ready.
HOLD_POPS: Final = b"!"  # From the supervisor to a router, before the shards stop.
# The answer: workers have had time to save their jobs.
POPS_HELD: Final = "POPS_HELD=1"
SAVED: Final = "SAVED"  # Its value names the settings that CONFIG REWRITE has saved.
DATA_UNUSABLE: Final = 3  # The exit status of a shard that cannot use its data.
MESSAGE_BYTES_MAX: Final = 128 * 1024


def encode_launch(settings: Settings, secret: str, listeners: Sequence[int]) -> bytes:
    values = {r.attribute: getattr(settings, r.attribute) for r in SETTINGS.values()}
    users = [
        _converted(settings.users, os.fsdecode),
        _converted(settings.user_flags, os.fsdecode),
        settings.password_flag,
    ]
    return json.dumps([values, settings.file, users, secret, listeners]).encode()


def _converted(lines: Mapping[str, Any], convert: Callable[[Any], Any]) -> Any:
    return {name: convert(line) for name, line in lines.items()}


def write_launch(file: int, launch: bytes) -> None:
    """Replace the contents of a child's file of settings. Raises OSError."""
    with _locked(file):
        os.pwrite(file, launch.ljust(os.fstat(file).st_size), 0)


def _read_launch(file: int) -> Any:
    with _locked(file):
        return json.loads(os.pread(file, os.fstat(file).st_size, 0))


@contextmanager
def _locked(file: int) -> Iterator[None]:
    # Not flock: the two processes share one open file, and so would share its lock.
    fcntl.lockf(file, fcntl.LOCK_EX)
    try:
        yield
    finally:
        fcntl.lockf(file, fcntl.LOCK_UN)


def encode_map(shard_map: ShardMap) -> bytes:
    fields = shard_map.shards, shard_map.host, shard_map.port, shard_map.clones
    return json.dumps([*fields, shard_map.second]).encode()


def decode_map(message: bytes) -> ShardMap:
    rows, host, port, clones, second = json.loads(message)
    shards = [
        Shard(id_, first, last, place, tuple(Process(*each) for each in processes))
        for id_, first, last, place, processes in rows
    ]
    return ShardMap(shards, host, port, [Shard(*row[:4]) for row in clones], second)


class Child:
    """This process as the supervisor's child. Create it once, before anything else: it
    opens the log under ``name``, and waits for the first map."""

    def __init__(self, name: str) -> None:
        for number in (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2):
            signal.signal(number, signal.SIG_IGN)

        self._file, channel = map(int, os.environ[DESCRIPTORS].split())
        values, settings_file, users, secret, listeners = _read_launch(self._file)
        self.settings = Settings(**values)
        self.settings.file = settings_file
        file_users, user_flags, self.settings.password_flag = users
        self.settings.users = _converted(file_users, os.fsencode)
        self.settings.user_flags = _converted(user_flags, os.fsencode)
        self.secret: str = secret  # For the preamble of a connection to a shard.
        # A router's sockets, which listen already. All routers share them.
        self.listeners = [socket.socket(fileno=number) for number in listeners]

        name_process(name)
        open_log(self.settings)
        logging.getLogger().addHandler(LogHandler())

        self.map = ShardMap(())
        self._on_map: Callable[[], object] = lambda: None
        # Called on the thread that listens to the supervisor.
        self.on_hold_pops: Callable[[], object] = lambda: None
        self._changed = Event()
        self._channel = socket.socket(fileno=channel)
        notify_through(self.tell)

        # A thread, because the event loop may be blocked when the supervisor dies.
        Thread(target=self._listen, name="supervisor", daemon=True).start()
        self.tell(ASK_FOR_MAP)
        self.wait_for(lambda shard_map: bool(shard_map.shards))

    def wait_for(self, condition: Callable[[ShardMap], bool]) -> ShardMap:
        """Block until a map meets the condition, and return that one."""
        while not condition(shard_map := self.map):
            self._changed.wait()
            self._changed.clear()
        return shard_map

    def follow(self, callback: Callable[[ShardMap], object]) -> None:
        """Call back with the map now, and on the running loop with each new one."""
        loop = asyncio.get_running_loop()
        self._on_map = lambda: loop.call_soon_threadsafe(lambda: callback(self.map))
        callback(self.map)

    def tell(self, message: str) -> bool:
        """Send NAME=VALUE lines to the supervisor, without blocking or raising. Returns
        whether they were sent."""
        with suppress(OSError):
            self._channel.send(message.encode(errors="replace"), socket.MSG_DONTWAIT)
            return True
        return False

    def take_saved_tls(self) -> None:
        """Take the settings of TLS that were saved since this process started."""
        values = _read_launch(self._file)[0]
        for row in SETTINGS.values():
            if row.local:
                setattr(self.settings, row.attribute, values[row.attribute])

    def _listen(self) -> None:
        with suppress(OSError):
            while message := self._channel.recv(MESSAGE_BYTES_MAX):
                if message == ASK_FOR_LIFE:
                    when_alive(lambda unready: self.tell(f"{ALIVE}={unready}"))
                    continue

                with suppress(RuntimeError):  # The loop is closed: the process exits.
                    if message == HOLD_POPS:
                        self.on_hold_pops()
                    else:
                        self.map = decode_map(message)
                        self._changed.set()
                        self._on_map()
        os._exit(1)
