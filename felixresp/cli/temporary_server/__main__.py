"""A temporary server's process. Its argument is the directory, which it deletes."""

from __future__ import annotations

import os
import re
import shutil
import signal
import socket
import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from threading import Thread
from typing import NoReturn

from felixresp import app
from felixresp.cli.command_line import CommandLine
from felixresp.cli.flags import read
from felixresp.cli.temporary_server.messages import READY, State, decode_start, url_of
from felixresp.clock import SystemClock
from felixresp.config import SETTINGS, Settings
from felixresp.server.net.hosts import own_address

_BAD_USAGE = 2
_OWN_DATA = "a server for tests has its own temporary data"


def serve(directory: str, flags: Sequence[str], state: State) -> None:
    """Serve until SIGTERM, or until the parent exits and so closes our stdin."""
    settings = _read_settings(directory, flags)
    _restore(settings, state)
    _choose_port(settings)
    clock = SystemClock()
    # Set the clock first, because recovery reads it.
    clock.set_ahead(state.clock_ahead_ms)
    try:
        app.run(settings, partial(_on_ready, settings, state), clock)
    except app.StartError as error:
        sys.exit(str(error))


def _read_settings(directory: str, flags: Sequence[str]) -> Settings:
    """Parse the flags. Exits on a usage error, or if they would make the server use
    anything but its temporary directory."""
    arguments = ["--dir", directory, "--port", "0", *flags]
    command_line = CommandLine(arguments)
    if others := command_line.actions + command_line.files:
        _refuse(f"{others[0]} is no setting; pass only flags such as --group-mode")

    settings = read(arguments, {})
    assert settings is not None
    if settings.dir != directory:
        _refuse(f"{_OWN_DATA}; leave out --dir")
    if settings.store:
        _refuse(f"{_OWN_DATA}; leave out --store")
    if settings.shards:
        _refuse("a server for tests is a single process; leave out --shards")

    # The server would look for a relative path in its new, empty directory.
    if settings.aclfile:
        settings.aclfile = os.path.abspath(settings.aclfile)
    return settings


def _refuse(reason: str) -> NoReturn:
    print(reason, file=sys.stderr)
    sys.exit(_BAD_USAGE)


def _restore(settings: Settings, state: State) -> None:
    for name, row in SETTINGS.items():
        text = state.settings.get(name)
        # The directory has the password. Here it would count as an edit of the flag.
        is_restored = text is not None and not row.fixed and name != "requirepass"
        if is_restored and text != settings.get(name):
            settings.set(name, state.settings[name])


def _choose_port(settings: Settings) -> None:
    """Pick a free port, in the cases where port 0 would open no TCP port, or a
    different one for each address."""
    if settings.port:
        return
    if settings.tls_port or settings.unixsocket or len(settings.bind.split()) != 1:
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            settings.port = probe.getsockname()[1]


def _on_ready(settings: Settings, state: State, ready_line: str) -> None:
    # The directory has only the password's hash, and the next restart needs its text.
    settings.requirepass = state.settings.get("requirepass", settings.requirepass)
    Thread(target=_stop_with_parent, daemon=True).start()
    with suppress(BrokenPipeError):  # The parent has ended, so the server stops.
        os.write(1, f"{READY}{_url(settings, ready_line)}\n".encode())


def _url(settings: Settings, ready_line: str) -> str:
    port = re.search(r" ready on [^,]*:(\d+),", ready_line)
    assert port is not None
    host = own_address(settings.bind)
    host = f"[{host}]" if ":" in host else host
    return url_of(f"{host}:{port[1]}", settings.requirepass)


def _stop_with_parent() -> None:
    os.read(sys.stdin.fileno(), 1)
    os.kill(os.getpid(), signal.SIGTERM)


def main(directory: str) -> None:
    try:
        if line := sys.stdin.readline():  # Otherwise the parent has ended already.
            serve(directory, *decode_start(line))
    finally:
        shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    main(sys.argv[1])
