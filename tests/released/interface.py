"""What a program may count on, a line each.

A release saves its own, which the tests then require of the next one.
``python -m tests.released.interface`` prints today's.
"""

from __future__ import annotations

import inspect
import json
import pkgutil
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
from tests.support import fork_server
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
    *("jobs retry", "keys", "repair", "reset-users", "test", "workers"),
)
_ROUTES = (
    *("", "live", "metrics", "sign-in", "workers", "cron", "tasks", "search?text=a"),
    *("queue?key=s", "jobs?key=s", "dead?key=s&group=g", "enqueue?key=s"),
    "keys?key=keyed&group=g",
)
_TASK_OPTIONS = {
    "backoff": [1],
    "failed_steps": ["final", "retry"],
    "give_up_on": [()],
    "max_attempts": [1],
    "priority": [1],
    "queue": ["q"],
    "result_ttl": [1],
    "timeout": [1],
}
# The reference of the Python API, by module. A class stands for its methods too.
_REFERENCE = {
    "celery": "configure",
    "pytest_plugin": "Clock.advance",
    "tasks": "App Backoff Backoff.__call__ Job Key KeyStatus Retry Task"
    " TaskContext current_job outbox_sql",
    "tasks.django.backend": "FelixrespBackend Task",
    "tasks.opentelemetry": "instrument",
    "tasks.sentry": "instrument",
    "tasks.taskiq": "FelixrespBroker",
    "tasks.testing": "Attempt InlineWorker",
    "tasks.worker": "Options run",
    "testing": "Outage.advance Server outage",
    "worker": "Job Worker partition_for partition_keys",
}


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
            *_json_of_tasks(client, call),
            *_mode_redis(client, call),
            *_ordering_keys(client, call),
            *_variables_for_tests(call),
            *_web(server),
            *_task_options(),
            *_python(),
            *_reference(),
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


def _json_of_tasks(client: redis.Redis, call: Calls) -> Iterator[str]:
    ask = client.execute_command
    ask("XCRON SET tasks leap", "0 0 29 2 *", "FIELDS", "task", "shop.report")
    ask("XGROUP CREATE tasks workers $")
    ask("XADD tasks 1-0 task shop.send")
    ask("XPOLL tasks workers c")
    ask("XNACK tasks workers FAIL IDS 1 1-0 DELAY 3600000 REASON", "KeyError: 1")
    for tool, arguments in {
        "tasks": "",
        "cron list": "",
        "jobs show": "tasks 1-0",
        "jobs summary": "tasks",
        "dead show": "s g 1-0",
        "dead redrive": "s g --all --dry-run",
        "jobs cancel": "tasks --all --yes",
    }.items():
        lines = _json_lines(call, *tool.split(), *arguments.split())
        yield from _keys(f"json {tool.replace(' ', '-')}", lines)


def _mode_redis(client: redis.Redis, call: Calls) -> Iterator[str]:
    """Only such a group has measurements and advice."""
    ask = client.execute_command
    ask("XADD moving 1-0 a 1")
    ask("XGROUP CREATE moving g 0")
    ask("XGROUP CONFIG SET moving g mode redis")
    ask("XREADGROUP GROUP g c STREAMS moving >")
    ask("XACK moving g 1-0")
    yield from _keys("json explain-mode-redis", call.json("explain", "moving"))
    told = ask("XGROUP DESCRIBE moving g")
    for name in (*told, *(f"measured.{name}" for name in told["measured"])):
        yield f"reply xgroup|describe {name}"


def _ordering_keys(client: redis.Redis, call: Calls) -> Iterator[str]:
    ask = client.execute_command
    ask("XADD keyed 1-0 key ann")
    ask("XGROUP CREATE keyed g 0")
    ask("XGROUP CONFIG SET keyed g key-field key")
    for name, command in (
        ("pause-key", "pause keyed --key bob --yes"),
        ("resume-key", "resume keyed --key bob --yes"),
        ("pause-key", "pause keyed --key ann --for 1h --yes"),
        ("keys", "keys keyed"),
        ("queues", "queues"),
    ):
        yield from _keys(f"json {name}", _json_lines(call, *command.split()))
    told = ask("XGROUP KEYS keyed g")
    for name in (*told, *(f"rows.{name}" for name in told["rows"][0])):
        yield f"reply xgroup|keys {name}"


def _variables_for_tests(call: Calls) -> Iterator[str]:
    """The variables in which `felixresp test` passes on its server's URL."""
    others = {k: v for k, v in call.environment.items() if "redis://" not in v}
    printed = fork_server.run("test", "env", env=others).stdout
    for name in re.findall(r"^(\w+)=redis://", printed, re.M):
        yield f"tool test sets {name}"


def _keys(place: str, value: Any) -> Iterator[str]:
    if isinstance(value, list):
        for item in value:
            yield from _keys(place, item)
    elif isinstance(value, dict):
        for key, item in value.items():
            if not key.isdigit():  # A number is a time.
                yield f"{place}.{key}"
                yield from _keys(f"{place}.{key}", item)


def _web(server: ServerProcess) -> Iterator[str]:
    with pages(server.url) as address:
        for route in _ROUTES:
            with urlopen(f"{address}/{route}", timeout=REPLY_TIMEOUT_S) as page:
                text = page.read().decode()
            yield f"route /{route}"
            for name in re.findall(r"^# TYPE (felixresp\S+)", text, re.M):
                yield f"metric {name}"


def _task_options() -> Iterator[str]:
    """Raises if a task refuses one."""
    for name, values in _TASK_OPTIONS.items():
        for value in values:
            tasks.App().task(name="t", **{name: value})(lambda: None)
            yield f"task-option {name}={value!r}"


def _reference() -> Iterator[str]:
    for module, names in _REFERENCE.items():
        for name in names.split():
            value = pkgutil.resolve_name(f"felixresp.{module}:{name}")
            yield from _signature(f"python {module}.{name}", value)
            for member, method in inspect.getmembers_static(value, inspect.isfunction):
                if not member.startswith("_"):
                    yield from _signature(f"python {module}.{name}.{member}", method)


def _signature(place: str, function: Any) -> Iterator[str]:
    yield place
    for at, parameter in enumerate(inspect.signature(function).parameters.values()):
        yield f"{place} {parameter.name}"
        if parameter.kind is parameter.POSITIONAL_OR_KEYWORD:
            yield f"{place} {parameter.name} at {at}"
        if parameter.default is not parameter.empty:
            yield f"{place} {parameter.name} optional"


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
