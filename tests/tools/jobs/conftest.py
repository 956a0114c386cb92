"""A server whose queue ``mail`` has one task job in each state."""

import io

import pytest
from redis import Redis

from felixresp.cli.subcommands import SUBCOMMANDS
from tests.support.server_process import HOST, ServerProcess
from tests.tools.web.reader import Reader

HOUR_MS = 3_600_000


@pytest.fixture(scope="package")
def server(tmp_path_factory):
    with ServerProcess.start(tmp_path_factory.mktemp("data")) as process:
        yield process


@pytest.fixture
def redis(server):
    with Redis(HOST, server.port, decode_responses=True, protocol=2) as client:
        client.flushall()
        yield client


@pytest.fixture
def mail(redis):
    """The entry IDs by state. Each job's own ID is ``own-`` and its state."""
    ask = redis.execute_command
    ask("XGROUP CREATE", "mail", "workers", 0, "MKSTREAM")
    ask("XCFGSET", "mail", "DUE-FIELD", "run_after")
    ask("XGROUP", "CONFIG", "SET", "mail", "workers", "visibility-timeout-ms", HOUR_MS)
    ids = {}
    for state in ("retrying", "running", "waiting", "scheduled"):
        fields = {"task": "send", "id": f"own-{state}", "args": f'["<b>{state}"]'}
        fields["run_after"] = f"+{HOUR_MS}" if state == "scheduled" else "0"
        ids[state] = redis.xadd("mail", fields)
    ask("XPOLL", "mail", "workers", "w1", "COUNT", 2)
    failure = "DELAY", HOUR_MS, "REASON", 'OSError: down\n  File "shop.py"'
    ask("XNACK", "mail", "workers", "FAIL", "IDS", 1, ids["retrying"], *failure)
    return ids


class Keyboard(io.StringIO):
    def isatty(self):
        return True


@pytest.fixture
def call(server, monkeypatch, capsys):
    """Run a command line; return its output, after checking its exit status."""
    monkeypatch.setenv("FELIXRESP_URL", server.url)

    def run(line, *more, status=0, typed=None):
        name, *args = line.split()
        stdin = io.StringIO() if typed is None else Keyboard(typed)
        monkeypatch.setattr("sys.stdin", stdin)
        assert SUBCOMMANDS[name].load().run([*args, *more]) == status
        return "".join(capsys.readouterr())

    return run


@pytest.fixture
def reader(server):
    with Reader(server.url) as one:
        yield one
