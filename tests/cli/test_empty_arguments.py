"""An unset shell variable neither widens a selection nor chooses another server."""

from __future__ import annotations

import shlex

import pytest
import redis

from felixresp.cli.subcommands import SUBCOMMANDS
from tests.support.server_process import ServerProcess

_JOBS = [f"jobs {verb} mail" for verb in ("list", "summary", "run", "cancel")]
_DEAD = [f"dead {verb} mail" for verb in ("list", "redrive", "discard")]
_KEYS = "keys mail", "pause mail", "resume mail"
_OF_QUEUE = "queues", "tasks", "workers", "cron list", "dead list"
_OTHERS = "explain mail", "find 1", "ping", "backup file", "worker shop:app"
EMPTY = [
    *(f"{one} --url ''" for one in (*_JOBS, *_DEAD, *_KEYS, *_OF_QUEUE, *_OTHERS)),
    *(
        f"{one} --{flag} ''"
        for one in (*_JOBS, *_DEAD)
        for flag in ("task", "key", "pattern", "text")
    ),
    *(f"{one} --{flag} ''" for one in _DEAD for flag in ("reason", "reason-contains")),
    *(f"{one} --key=" for one in _KEYS),
    *(f"{one} ''" for one in _OF_QUEUE),
    "jobs cancel mail --url=",
    "jobs cancel mail --url ' '",
    "jobs cancel mail --pattern ' '",
    "queues --match ''",
    "tasks --task ''",
    "workers --text ''",
    "cron list --text ''",
    "cron run mail ''",
    "find '' --text",
    "ping ''",
    "backup '' file",
    "worker shop:app --queues ''",
    "worker shop:app --queues ,",
    "copy '' unix:///none",
    "copy unix:///none ''",
    "copy unix:///none unix:///none --match ''",
    "restore file ''",
    "move data ''",
    "web --metrics-match ''",
    "move '' data",
    "reset-users ''",
    "repair ''",
    "shards list ''",
    "shards grow '' 2",
    "shards grow data 2 --to ''",
]


def run(line):
    name, *words = shlex.split(line)
    return SUBCOMMANDS[name].load().run(words)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    directory = tmp_path_factory.mktemp("data")
    with ServerProcess.start(directory, "--durability", "none") as running:
        yield running


@pytest.fixture(autouse=True)
def client(server, monkeypatch, tmp_path):
    """A client of the default server, which has one job."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FELIXRESP_URL", server.url)
    monkeypatch.setenv("FELIX_PORT", str(server.port))
    with redis.Redis.from_url(server.url) as connected:
        connected.flushall()
        connected.xadd("mail", {"n": 1})
        connected.xgroup_create("mail", "workers", "0")
        yield connected


@pytest.mark.parametrize("line", EMPTY)
def test_an_empty_argument_is_a_usage_error(line, capsys):
    with pytest.raises(SystemExit, match="2"):
        run(line)

    assert "it is empty; is a variable not set?" in capsys.readouterr().err


@pytest.mark.parametrize(
    "line", ["jobs cancel mail --all --state waiting --yes", "ping", "backup file"]
)
def test_an_empty_variable_is_not_the_local_server(line, client, monkeypatch, capsys):
    monkeypatch.setenv("FELIXRESP_URL", "")

    with pytest.raises(SystemExit, match="2"):
        run(line)

    assert "FELIXRESP_URL is empty" in capsys.readouterr().err
    assert client.xlen("mail") == 1


@pytest.mark.parametrize("line", ["jobs list mail", "ping"])
def test_a_given_url_overrides_an_empty_variable(line, server, monkeypatch):
    monkeypatch.setenv("FELIXRESP_URL", "")

    assert run(f"{line} --url {server.url}") == 0
