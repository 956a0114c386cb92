"""A queue whose group has keys, on a server that the tests share."""

import pytest
from redis import Redis

from felixresp.client.reply_maps import named
from tests.support.server_process import HOST, ServerProcess
from tests.tools.jobs.conftest import HOUR_MS, call  # noqa: F401 (a fixture)
from tests.tools.jobs.failures import create

STATES = (
    "running",
    "retrying",
    "suspended",
    "dead",
    "cancelling",
    "scheduled",
    "waiting",
)


class Hooks:
    """One stream of the queue."""

    def __init__(self, redis, name="hooks", field="customer"):
        self.redis, self.name, self.field = redis, name, field
        create(redis, [name])
        self.ask("XGROUP CONFIG SET", "key-field", field, "key-max-in-flight", 0)

    def ask(self, command, *words):
        return self.redis.execute_command(
            *command.split(), self.name, "workers", *words
        )

    def add(self, key, state="waiting"):
        """Return the ID of a new job in this state. Add the waiting jobs last."""
        due = f"+{HOUR_MS}" if state == "scheduled" else 0
        fields = {"task": "post", "args": "c7", self.field: key, "run_after": due}
        id_ = self.redis.xadd(self.name, fields)
        if state not in ("waiting", "scheduled"):
            assert self.ask("XPOLL", "w", "COUNT", 1, "CANCELLABLE")[0][0] == id_
        if state == "retrying":
            self.ask("XNACK", "FAIL", "IDS", 1, id_, "DELAY", HOUR_MS, "REASON", "down")
        elif state == "suspended":
            self.ask("XNACK", "SILENT", "IDS", 1, id_, "DELAY", HOUR_MS, "SUSPEND")
        elif state == "dead":
            self.ask("XNACK", "FATAL", "IDS", 1, id_, "REASON", "gone")
        elif state == "cancelling":
            self.redis.execute_command("XDELEX", self.name, "DELREF", "IDS", 1, id_)
        elif state == "succeeded":
            self.ask("XJOB FINISH", "{hooks}:felixresp-history", 100, id_, "null", "")
        return id_

    def scan(self, state, *options):
        cursor, rows = self.ask("XJOB SCAN", state, 0, *options)
        assert cursor == b"0"
        return [named(row)["id"] for row in rows]


@pytest.fixture(scope="package")
def server(tmp_path_factory):
    with ServerProcess.start(tmp_path_factory.mktemp("data")) as process:
        yield process


@pytest.fixture
def redis(server):
    with Redis(HOST, server.port, protocol=2) as client:
        client.flushall()
        yield client


@pytest.fixture
def hooks(redis):
    return Hooks(redis)


@pytest.fixture
def parts(redis):
    return [Hooks(redis, f"hooks:{{{at}}}") for at in range(2)]
