"""Servers to copy between, a way to run the copy, and what to compare afterwards."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable, Sequence
from contextlib import chdir, redirect_stderr, redirect_stdout
from io import StringIO
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from redis import Redis

from conformance import servers
from felixresp.cli.copy import command as copying
from felixresp.cli.output import progress
from tests.support.needs import OLDER_REDIS, REFERENCE_REDIS, require
from tests.support.replies import as_dict
from tests.support.server_process import HOST, ServerProcess, free_port

# REDIS is whichever the PATH has. A test that depends on the version takes OLD or NEW.
REDIS, OLD, NEW, FELIXRESP = "redis", "older", "reference", "felixresp"
Pair = Callable[[str, str], tuple[ServerProcess, ServerProcess]]


def routes(first: tuple[str, str], *others: tuple[str, str]) -> pytest.MarkDecorator:
    """The ``kinds`` of source and target for a test. All but the first are slow."""
    slow = [pytest.param(kinds, marks=pytest.mark.slow) for kinds in others]
    return pytest.mark.parametrize("kinds", [first, *slow], ids="-".join)


def launch(kind: str, directory: Path, *flags: str) -> ServerProcess:
    if kind == FELIXRESP:
        lasting = "--group-visibility-timeout-ms=3600000"  # No claim expires in a test.
        return ServerProcess.start(directory, lasting, *flags)
    need, program = {
        REDIS: ("redis-server", "redis-server"),
        OLD: (OLDER_REDIS, str(servers.older_server())),
        NEW: (REFERENCE_REDIS, str(servers.authority())),
    }[kind]
    require(need)
    port = free_port()
    place = "--port", str(port), "--bind", HOST, "--dir", str(directory)
    server = ServerProcess(
        [program, *flags, *place], re.compile("Ready to|Sentinel ID")
    )
    server.port = port
    return server


class Copier:
    """Copies from one server to the other, always with the same notes."""

    def __init__(
        self, directory: Path, source: ServerProcess, target: ServerProcess
    ) -> None:
        self.urls = [source.url, target.url]
        self._directory = directory
        self.progress_s = math.inf  # Or a busy machine would add lines to ``left``.
        self.status = 0
        self.output = self.left = ""

    def __call__(self, *flags: str) -> dict[str, int]:
        """The counts that it printed."""
        output, left = StringIO(), StringIO()
        interval = patch.object(progress, "_LINE_S", self.progress_s)
        with (
            chdir(self._directory),
            redirect_stdout(output),
            redirect_stderr(left),
            interval,
        ):
            self.status = copying.run([*self.urls, *flags])
        self.output, self.left = output.getvalue(), left.getvalue()
        found = re.findall(r"([a-z ]+): (\d+)", self.output.partition(";")[0])
        return {name.strip(): int(number) for name, number in found}


class Raw:
    """A client that leaves the replies as RESP2 has them."""

    def __init__(self, server: ServerProcess) -> None:
        self._client = Redis(HOST, server.port, protocol=2)
        self._client.response_callbacks.clear()

    def __call__(self, *words: object) -> Any:
        return self._client.execute_command(*words)

    def pipeline(self, commands: Iterable[Sequence[object]]) -> None:
        with self._client.pipeline(transaction=False) as pipeline:
            for words in commands:
                pipeline.execute_command(*words)
            pipeline.execute()


def add(ask: Raw, key: str | bytes, *ids: str, value: object = 1) -> None:
    ask.pipeline(("XADD", key, id_, "a", value) for id_ in ids)


def hand_out(ask: Raw, key: str, *ids: str) -> None:
    add(ask, key, *ids)
    ask("XGROUP", "CREATE", key, "workers", 0)
    ask("XREADGROUP", "GROUP", "workers", "alice", "STREAMS", key, ">")


def describe(server: ServerProcess) -> dict[bytes, object]:
    """All that a copy keeps."""
    ask = Raw(server)
    return {
        key: (ask("PEXPIRETIME", key), _value(ask, key))
        for key in sorted(ask("SCAN", 0, "COUNT", 1000)[1])
    }


def _value(ask: Raw, key: bytes) -> object:
    match ask("TYPE", key):
        case b"string":
            return ask("GET", key)
        case b"hash":
            return as_dict(ask("HGETALL", key))
        case b"list":
            return ask("LRANGE", key, 0, -1)
        case b"set":
            return set(ask("SMEMBERS", key))
        case b"zset":
            scores = as_dict(ask("ZRANGE", key, 0, -1, "WITHSCORES"))
            return [(member, float(score)) for member, score in scores.items()]
    facts = as_dict(ask("XINFO", "STREAM", key))
    names = b"last-generated-id", b"entries-added", b"max-deleted-entry-id"
    return (
        [facts[name] for name in names],
        ask("XRANGE", key, "-", "+"),
        [_group(ask, key, as_dict(group)) for group in ask("XINFO", "GROUPS", key)],
    )


def _group(ask: Raw, key: bytes, facts: dict[bytes, Any]) -> object:
    name = facts[b"name"]
    pending = ask("XPENDING", key, name, "-", "+", 1000)
    consumers = ask("XINFO", "CONSUMERS", key, name)
    return (
        [facts[field] for field in (b"name", b"last-delivered-id", b"entries-read")],
        [(id_, consumer, count) for id_, consumer, _, count in pending],
        sorted(as_dict(consumer)[b"name"] for consumer in consumers),
    )
