"""The permissions in docs/acl.md are enough for a client with health checks."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from redis import Redis
from redis.exceptions import NoPermissionError

from tests.server_process import HOST, ServerProcess

TEXT = (Path(__file__).parents[2] / "docs" / "acl.md").read_text()
RULES = re.findall(r"^ops> ACL SETUSER (\w+) (on >\w+-secret .+)", TEXT, re.MULTILINE)
KEY, GROUP = "orders:eu", "billing"


def work(client: Redis) -> None:
    read = client.xreadgroup(GROUP, "w1", {KEY: ">"}, count=1)
    assert isinstance(read, dict | list)
    assert client.xack(KEY, GROUP, "1-0") == 1
    with pytest.raises(NoPermissionError):
        client.xgroup_create(KEY, "mine")


def produce(client: Redis) -> None:
    assert client.xadd(KEY, {"job": "resize"})
    with pytest.raises(NoPermissionError):
        client.xrange(KEY)


def operate(client: Redis) -> None:
    assert client.xgroup_create(KEY, "shipping")
    assert client.xinfo_groups(KEY)
    assert client.info("groups")
    with pytest.raises(NoPermissionError):
        client.flushall()


TASKS: dict[str, Callable[[Redis], None]] = {
    "worker": work,
    "producer": produce,
    "operator": operate,
}


@pytest.fixture
def server(tmp_path: Path) -> Iterator[ServerProcess]:
    with ServerProcess.start(tmp_path) as running:
        admin = Redis(HOST, running.port)
        for user, rules in RULES:
            admin.execute_command("ACL", "SETUSER", user, *rules.split())
        admin.xadd(KEY, {"job": "resize"}, id="1-0")
        admin.xgroup_create(KEY, GROUP, id="0")
        yield running


def test_each_user_can_do_its_work_and_no_more(server: ServerProcess) -> None:
    assert [user for user, _ in RULES] == list(TASKS)
    for user, task in TASKS.items():
        signed_in: dict[str, Any] = {
            "username": user,
            "password": f"{user}-secret",
            "client_name": "me",
            "health_check_interval": 60,
            "single_connection_client": True,
        }
        client = Redis(HOST, server.port, **signed_in)
        assert client.connection
        client.connection.next_health_check = 0  # The minute is over.
        task(client)
        Redis(HOST, server.port, db=1, **signed_in)

    calls = Redis(HOST, server.port).info("commandstats")
    assert calls["cmdstat_ping"]["calls"] == len(TASKS)
    assert calls["cmdstat_select"]["calls"] == len(TASKS)
