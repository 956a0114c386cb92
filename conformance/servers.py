"""The servers a run compares: real ones, felixresp, or any URL."""

from __future__ import annotations

import os
import secrets
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from urllib.parse import urlsplit

from .wire import Connection, ConnectionClosed, NoReply

START_TIMEOUT_S = 120.0  # Many servers start at once, on few cores.
STOP_TIMEOUT_S = 10.0
LEASE = "lease"
MODES = (LEASE, "redis")
AUTHORITY = "8.8"
OLDER = "7.0"
VARIABLE = "REDIS_SERVER"
INSTALL = (
    f"micromamba create -p /tmp/redis -c conda-forge redis-server={AUTHORITY}"
    f" && export {VARIABLE}=/tmp/redis/bin/redis-server"
)
MISSING = f"needs redis-server {AUTHORITY}: {INSTALL}"


class ServerDidNotStart(Exception):
    """A server that was asked for is not there."""


@dataclass(frozen=True, slots=True)
class Target:
    """A server that runs."""

    name: str
    host: str
    port: int
    version: str


def target(name: str, host: str, port: int) -> Target:
    """The server there, with the version it reports."""
    try:
        with Connection(host, port) as connection:
            text = connection.call(b"INFO", b"server").text.decode()
    except (OSError, ConnectionClosed, NoReply) as error:
        message = f"{name}: no server answers at {host}:{port}"
        raise ServerDidNotStart(message) from error
    fields = dict(line.partition(":")[::2] for line in text.splitlines())
    return Target(name, host, port, fields.get("redis_version", ""))


def target_of_url(url: str) -> Target:
    parts = urlsplit(url)
    return target(url, parts.hostname or "127.0.0.1", parts.port or 6379)


def authority() -> Path | None:
    """The redis-server that felixresp is held against."""
    return _installed(AUTHORITY)


def older_server() -> Path | None:
    """Debian 12's, to see what is new since then."""
    return _installed(OLDER)


def _installed(version: str) -> Path | None:
    """The one that REDIS_SERVER names, or the first on the PATH, of this version."""
    named = os.environ.get(VARIABLE)
    if named and not Path(named).is_file():
        message = f"{VARIABLE}: there is no {named}"
        raise ServerDidNotStart(message)
    places = [Path(folder, "redis-server") for folder in os.get_exec_path()]
    for place in [Path(named), *places] if named else places:
        if place.is_file() and _version(place).startswith(f"{version}."):
            return place
    return None


@cache
def _version(server: Path) -> str:
    told = subprocess.run([server, "--version"], capture_output=True, check=False)
    return told.stdout.decode().partition(" v=")[2].partition(" ")[0]


@contextmanager
def redis(server: Path, *flags: str) -> Iterator[Target]:
    """A real server that keeps nothing on disk."""
    name = f"redis {_version(server)}"
    with _directory() as directory:
        port = _free_port()
        command = [str(server), "--port", str(port), "--bind", "127.0.0.1"]
        command += ["--save", "", "--appendonly", "no", "--dir", directory]
        command += ["--enable-debug-command", "yes", *flags]
        with _running(command, name, port):
            yield target(name, "127.0.0.1", port)


@contextmanager
def felixresp(
    mode: str = LEASE, postgresql: str = "", flags: Sequence[str] = ()
) -> Iterator[Target]:
    """``mode`` is the mode of groups that are created. Its data is in a directory, or
    in a new database of the PostgreSQL at this URL."""
    with _directory() as directory, _database(postgresql) as store:
        port = _free_port()
        command = [sys.executable, "-m", "felixresp", "--port", str(port)]
        command += ["--dir", directory, "--durability", "none", "--group-mode", mode]
        command += ["--journal-segment-bytes", "1mb", *store, *flags]
        with _running(command, "felixresp", port):
            yield target("felixresp", "127.0.0.1", port)


@contextmanager
def _database(postgresql: str) -> Iterator[Sequence[str]]:
    """The flags that name it; none without a URL."""
    if not postgresql:
        yield ()
        return
    name = f"conformance_{secrets.token_hex(8)}"
    place = f"--maintenance-db={postgresql}"
    subprocess.run(["createdb", place, name], check=True)
    try:
        url = urlsplit(postgresql)._replace(path=f"/{name}").geturl()
        yield "--store", url, "--store-allow", "fsync synchronous_standby_names"
    finally:
        subprocess.run(["dropdb", "--force", place, name], check=True)


@contextmanager
def _directory() -> Iterator[str]:
    directory = tempfile.mkdtemp(prefix="conformance-")
    try:
        yield directory
    finally:
        shutil.rmtree(directory, ignore_errors=True)


@contextmanager
def _running(command: list[str], name: str, port: int) -> Iterator[None]:
    with tempfile.TemporaryFile() as output:
        process = subprocess.Popen(command, stdout=output, stderr=subprocess.STDOUT)
        try:
            if not _answers(process, port):
                output.seek(0)
                last = output.read().decode(errors="replace").strip().splitlines()[-1:]
                message = f"{name} did not start: {''.join(last) or 'no output'}"
                raise ServerDidNotStart(message)
            yield
        finally:
            process.terminate()
            try:
                process.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


def _answers(process: subprocess.Popen[bytes], port: int) -> bool:
    deadline = time.monotonic() + START_TIMEOUT_S
    while process.poll() is None and time.monotonic() < deadline:
        try:
            with Connection("127.0.0.1", port) as connection:
                return connection.call(b"PING").raw == b"+PONG\r\n"
        except OSError, ConnectionClosed, NoReply:
            time.sleep(0.02)
    return False


def shard_flags() -> list[str]:
    """Two shards, which need two ports in a row, and one router."""
    while True:
        port = _free_port()
        with suppress(OSError), socket.create_server(("127.0.0.1", port + 1)):
            return ["--shards", "2", "--routers", "1", "--redirect-port", str(port)]


def _free_port() -> int:
    """Below the ephemeral ports, which any outgoing connection may take meanwhile."""
    while True:
        port = 2_000 + secrets.randbelow(9_000)
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
