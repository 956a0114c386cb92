"""A node with shards: a supervisor and its children, as real processes."""

from __future__ import annotations

import io
import json
import os
import random
import re
import signal
import socket
import sys
from contextlib import ExitStack, redirect_stdout, suppress
from itertools import count
from pathlib import Path

from felixresp.cli.shards import command
from felixresp.shard_map import ShardMap, even_shards
from felixresp.slots import hash_slot
from tests.support.postgresql import store_flags
from tests.support.server_process import HOST, ServerProcess, free_port

_READY = re.compile(r"\) ready on \S+?:(\d+)")
_READY_WITHOUT_SHARDS = re.compile(r"(?:ready|standing by) on \S+?:(\d+)")
_ROLE = re.compile(r"(router|_process)[\0 ](\d+)[\0\n]\Z")
_ROWS = range(9216, 11_000 - 32, 32)  # Below the ports of free_port().


def reserve_ports():
    """The first of 31 free ports in a row, and a socket on the next port, which keeps
    other tests off the row until it is closed."""
    for first in random.SystemRandom().sample(_ROWS, len(_ROWS)):
        with suppress(OSError), ExitStack() as stack:
            guard = stack.enter_context(socket.create_server((HOST, first + 31)))
            for port in range(first, first + 31):
                socket.create_server((HOST, port)).close()
            stack.pop_all()
            return first, guard
    msg = f"no free ports in {_ROWS}"
    raise OSError(msg)


def key_in(shard, shards, prefix="key"):
    """A key of that shard, in a store of so many ``shards``."""
    ids = ShardMap(even_shards(shards)).slot_ids
    keys = (f"{prefix}{number}" for number in count())
    return next(key for key in keys if ids[hash_slot(key.encode())] == shard)


def swap(first, second):
    """Put two files or folders under each other's names."""
    spare = first.rename(first.with_name("spare"))
    second.rename(first)
    spare.rename(second)


def is_open(port):
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


def shards_list(store):
    """What ``felixresp shards list --json`` prints."""
    with redirect_stdout(io.StringIO()) as output:
        assert command.run(["list", str(store), "--json"]) == 0
    return json.loads(output.getvalue())


def owners(url):
    """The port of each shard's owner; 0 for none."""
    rows = shards_list(url)["shards"]
    return [int((row["owner"] or ":0").rpartition(":")[2]) for row in rows]


class Node:
    """Ready when it is made; killed when the ``with`` block ends. Its ports stay the
    same over restarts. ``store`` is the URL of a PostgreSQL without a standby. With
    no ``shards`` it is one server, which may be standing by when it is made."""

    def __init__(  # noqa: PLR0913
        self,
        directory,
        shards=2,
        store=None,
        routers=1,
        flags=(),
        *,
        file=None,
        wrapper=(),
        fork=True,
        port=0,
    ):
        self.wrapper = wrapper  # It goes before the command.
        self._fork = fork
        self._ready = _READY if shards else _READY_WITHOUT_SHARDS
        self.port = port or free_port()
        self.redirect_port, self._guard = reserve_ports()
        self.command = [
            sys.executable,
            "-m",
            "felixresp",
            *([str(file)] if file else ()),
        ]
        self.command += ["--dir", str(directory)]
        self.command += [f"--shards={shards}", f"--routers={routers}"]
        self.command += [f"--port={self.port}", f"--redirect-port={self.redirect_port}"]
        self.command += [*(store_flags(store) if store else ()), *flags]
        self._earlier = []
        self.server = None
        try:
            self.start()
        except BaseException:
            self._guard.close()
            raise

    def start(self):
        """Raises server_process.DidNotStart."""
        if self.server is not None:
            self._earlier += self.server.lines
        command = [*self.wrapper, *self.command]
        self.server = ServerProcess(command, self._ready, fork=self._fork)

    def shard_port(self, shard):
        return self.redirect_port + shard

    @property
    def url(self):
        return f"redis://{HOST}:{self.port}"

    @property
    def log(self):
        return "\n".join([*self._earlier, *self.server.lines])

    def children(self):
        """The process IDs by name, such as "shard 0" and "router 0"."""
        found, parent = {}, [str(self.server.pid)]
        for child in filter(str.isdigit, os.listdir("/proc")):
            stat = _read(f"/proc/{child}/stat").rpartition(")")[2].split()
            if stat[1:2] != parent or stat[0] == "Z":
                continue
            for file in ("cmdline", "comm"):  # See forked_children.py.
                if role := _ROLE.search(_read(f"/proc/{child}/{file}")):
                    kind = "router" if role[1] == "router" else "shard"
                    found[f"{kind} {role[2]}"] = int(child)
        return found

    def send_signal(self, number):
        """To all processes, such as SIGSTOP when the machine stalls."""
        os.kill(self.server.pid, number)
        for pid in self.children().values():
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    def kill(self):
        """SIGKILL for all processes, as when the machine fails."""
        if self.server.process.poll() is None:
            os.kill(self.server.pid, signal.SIGSTOP)  # So that it restarts none.
            for pid in self.children().values():
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        self.server.kill()

    def stop(self):
        """SIGTERM; the exit status."""
        return self.server.terminate()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
        self._guard.close()


def _read(path):
    try:
        return Path(path).read_text()
    except OSError:
        return ""
