"""What a program may count on, a line each.

A release saves its own, which the tests then require of every later one:
``python -m tests.released.interface > tests/released/VERSION/interface.txt``.
"""

from __future__ import annotations

import inspect
import json
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import redis

from felixresp import pytest_plugin, tasks
from felixresp.worker import Worker
from tests.cli.calls import Calls
from tests.support.server_process import HOST, ServerProcess
from tests.support.wire import REPLY_TIMEOUT_S
from tests.tools.web.process import pages

_DATA = ("Commandstats", "Errorstats", "Keyspace", "Latencystats")  # fields come and go
_TOOLS = (
    *("backup", "completion", "copy", "explain", "move", "ping", "queues", "restore"),
    *("dead discard", "dead list", "dead redrive", "dead show", "web"),
    *("jobs cancel", "jobs enqueue", "jobs list", "jobs run", "jobs show", "pause"),
    *("resume", "shards grow", "shards list", "worker"),
    *("cron list", "cron run", "find", "jobs dead-letter", "jobs summary", "tasks"),
    "workers",
)


def interface(directory: Path) -> set[str]:
    """Of a server that starts on an empty directory."""
    with ServerProcess.start(directory) as server, _connect(server) as client:
        ask, call = client.execute_command, Calls(server.url)
        ask("XGROUP CREATE s g $ MKSTREAM")
        for number in (1, 2, 3):
            ask(f"XADD s {number}-0 a 1")
        ask("XPOLL s g c COUNT 2 VISIBILITY 3600000")  # Outlasts all the calls below.
        ask("XNACK s g FATAL IDS 1 1-0")
        return {
            *(f"flag {flag}" for flag in _flags(call)),
            *(f"tool {tool} {flag}" for tool in _TOOLS for flag in _flags(call, tool)),
            *_commands(ask("COMMAND")),
            *_options(ask("COMMAND DOCS")),
            *(f"setting {name}" for name in ask("CONFIG GET *")),
            *(f"group-setting {name}" for name in ask("XGROUP CONFIG GET s g")),
            *_info_fields(ask("INFO everything")),
            *_keys("json queues", call.json("queues")),
            *_keys("json dead-list", call.json("dead", "list", "s")),
            *_keys("json explain", call.json("explain", "s", "g")),
            *_keys("json find", call.json("find", "1-0")),
            *_keys("json jobs-list", _json_lines(call, "jobs", "list", "s")),
            *_keys("json workers", call.json("workers")),
            *_metrics(server),
            *_python(),
        }


def _connect(server: ServerProcess) -> redis.Redis:
    """Replies as they come in RESP3, where a map is a map."""
    client = redis.Redis(
        HOST,
        server.port,
        protocol=3,
        decode_responses=True,
        socket_timeout=REPLY_TIMEOUT_S,
    )
    client.response_callbacks.clear()
    return client


def _flags(call: Calls, tool: str = "") -> list[str]:
    return re.findall(r"(?<!\S)--[a-z][a-z-]+", call(*tool.split(), "--help").stdout)


def _json_lines(call: Calls, *words: str) -> list[Any]:
    return [json.loads(line) for line in call(*words, "--json").stdout.splitlines()]


def _keys(place: str, value: Any) -> Iterator[str]:
    if isinstance(value, list):
        for item in value:
            yield from _keys(place, item)
    elif isinstance(value, dict):
        for key, item in value.items():
            yield f"{place}.{key}"
            yield from _keys(f"{place}.{key}", item)


def _metrics(server: ServerProcess) -> list[str]:
    with (
        pages(server.url) as address,
        urlopen(f"{address}/metrics", timeout=REPLY_TIMEOUT_S) as page,
    ):
        names = re.findall(r"^# TYPE (felixresp\S+)", page.read().decode(), re.M)
    return [f"metric {name}" for name in names]


def _python() -> Iterator[str]:
    for method in ("__init__", "on", "run", "run_async", "stop"):
        for name in inspect.signature(getattr(Worker, method)).parameters:
            yield f"python worker.Worker.{method} {name}"
    for name in tasks.__all__:
        yield f"python tasks.{name}"
        value = getattr(tasks, name)
        members = inspect.getmembers_static(value) if inspect.isclass(value) else ()
        for member, found in members:
            if member == "__init__" or not member.startswith("_"):
                place = f"python tasks.{name}.{member}"
                yield place
                if inspect.isfunction(found):
                    yield from (
                        f"{place} {p}" for p in inspect.signature(found).parameters
                    )
    for name in dir(pytest_plugin):
        if name.startswith("felixresp_"):
            yield f"fixture {name}"


def _commands(rows: list[Any]) -> Iterator[str]:
    for name, arity, *_, subcommands in rows:
        yield f"command {name} {arity}"
        yield from _commands(subcommands)


def _options(documented: dict[str, Any]) -> Iterator[str]:
    for name, command in documented.items():
        yield from (f"option {name} {token}" for token in _tokens(command))
        yield from _options(command.get("subcommands", {}))


def _tokens(command: dict[str, Any]) -> Iterator[str]:
    for argument in command.get("arguments", ()):
        if "token" in argument:
            yield argument["token"]
        yield from _tokens(argument)


def _info_fields(text: str) -> Iterator[str]:
    section = ""
    for line in text.splitlines():
        if line.startswith("# "):
            section = line[2:]
        elif line and section not in _DATA:
            yield f"info {section} {line.partition(':')[0]}"


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as empty:
        print(*sorted(interface(Path(empty))), sep="\n")
