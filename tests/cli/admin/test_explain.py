"""``felixresp explain`` on a real server: sentences, and what helps."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from itertools import product

import pytest
from redis import Redis

from tests.cli.calls import Calls
from tests.support.server_process import HOST, ServerProcess

pytestmark = pytest.mark.slow(everywhere=True)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with ServerProcess.start(tmp_path_factory.mktemp("data")) as server:
        yield server


@pytest.fixture
def client(server: ServerProcess) -> Redis:
    """Of three entries, w-1 has the first one."""
    client = Redis(HOST, server.port, protocol=2)
    client.flushall()
    client.xgroup_create("mail", "senders", 0, mkstream=True)
    for _ in range(3):
        client.xadd("mail", {"to": "ann"})
    client.xreadgroup("senders", "w-1", {"mail": ">"}, 1)
    return client


@pytest.fixture
def call(server: ServerProcess) -> Calls:
    return Calls(server.url)


def test_a_group_says_what_it_waits_for(client: Redis, call: Calls) -> None:
    client.xreadgroup("senders", "w-2", {"mail": ">"}, 1)
    [[_, [(first, _), *_]]] = client.xread({"mail": 0})

    lines = call.lines("explain", "mail")

    assert lines[0].startswith("● Active  mail senders")
    assert lines[1] == "  1 job waiting, 2 running."
    assert lines[3:6] == ["Waiting   1", "Running   2", "Retrying  0"]
    told = f"Oldest unfinished job: {first.decode()}. w-1 has been running the job for "
    assert lines[8].startswith(told)
    assert [line.split()[:2] for line in lines[11:13]] == [["w-1", "1"], ["w-2", "1"]]


def test_the_advice_can_be_typed(client: Redis, call: Calls) -> None:
    client.rename("mail", "new mail")
    client.execute_command("XGROUP", "PAUSE", "new mail", "senders")

    *_, advice = call.lines("explain", "new mail", "senders")

    found = re.fullmatch("Resume delivery: felixresp (.+)", advice)
    assert found, advice
    call.lines(*shlex.split(found[1]), "--yes")
    assert call.lines("explain", "new mail")[0].startswith("● Active")


def test_each_group_has_its_sentence(client: Redis, call: Calls) -> None:
    client.xgroup_create("mail", "archive", "$")

    lines = call.lines("explain", "mail")

    assert [line for line in lines if "mail" in line] == [
        "● Active  mail senders",
        "  Idle  mail archive",
        f"Details: felixresp explain mail senders --url {call.url}",
    ]
    assert {group["name"] for group in call.json("explain", "mail")["groups"]} == {
        "senders",
        "archive",
    }


def test_what_is_not_there_is_told(client: Redis, call: Calls) -> None:
    client.xadd("log", {"line": "started"})

    assert call.lines("explain", "log") == ["No group reads log. It has 1 entry."]
    assert "there is no queue *\\x1b: see " in call("explain", "*\x1b").stderr
    unknown = call("explain", "mail", "nobody").stderr
    assert "no group or job nobody" in unknown
    assert "the job may be finished" in unknown
    assert "felixresp find nobody" in unknown


def test_a_group_as_json(client: Redis, call: Calls) -> None:
    assert client.ping()

    found = call.json("explain", "mail", "senders")

    assert found["description"]["settings"]["max-attempts"] == "5"
    assert found["position"]["waits_for"]["consumer"] == "w-1"
    assert found["workers"][0]["holds"] == 1


def paste(client: Redis, lines: list[str]) -> None:
    for line in lines:
        _, found, words = line.partition(" XGROUP CONFIG ")
        if found:
            client.execute_command("XGROUP", "CONFIG", *shlex.split(words))
        _, found, words = line.partition(" XCFGSET ")
        if found:
            client.execute_command("XCFGSET", *shlex.split(words))


@pytest.mark.parametrize("keys", [["new mail"], ["new mail:{0}", "new mail:{1}"]])
@pytest.mark.parametrize("groups", ["g", "gh"])
def test_the_advice_for_mode_redis_can_be_pasted(client, call, keys, groups) -> None:
    ask = client.execute_command
    for key, group in product(keys, groups):
        client.xgroup_create(key, group, 0, mkstream=True)
        ask("XGROUP", "CONFIG", "SET", key, group, "mode", "redis")
    id_ = client.xadd(keys[0], {"to": "ann"})
    client.xclaim(keys[0], "g", "a", 0, [id_], retrycount=4, force=True, justid=True)
    client.xack(keys[0], "g", id_)

    advised = call.json("explain", "new mail", "g")["advised_settings"]
    rows = call.json("explain", "new mail")["groups"]
    paste(client, call.lines("explain", "new mail"))

    assert (advised["mode"], advised["max-attempts"]) == ("lease", "8")
    for row in rows:
        expected = advised if row["name"] == "g" else {"mode": "redis"}
        assert row["advised_settings"] == expected
    for key in keys:
        after = call.json("explain", key, "g")
        assert advised.items() <= after["description"]["settings"].items()
        assert "advised_settings" not in after
        assert after["stream"]["retention"] == "acked"


@pytest.mark.parametrize(
    ("retention", "advised"), [("AUTO", "acked"), ("ACKED", None), ("QUEUE", None)]
)
def test_the_advice_replaces_no_safe_retention(client, call, retention, advised):
    client.xgroup_create("mail", "g", 0, mkstream=True)
    client.execute_command("XGROUP CONFIG SET mail g mode redis")
    client.execute_command("XCFGSET mail RETENTION", retention)
    id_ = client.xadd("mail", {"to": "ann"})
    client.xreadgroup("g", "a", {"mail": ">"})
    client.xack("mail", "g", id_)

    text = " ".join(call.lines("explain", "mail"))

    assert ("XCFGSET mail RETENTION ACKED" in text) is bool(advised)
    assert call.json("explain", "mail", "g")["advised_retention"] == advised


@pytest.mark.parametrize("tool", [["queues"], ["explain", "mail"]])
@pytest.mark.parametrize(
    ("has_loop", "priority", "mode"),
    [(True, "", b"redis"), (False, "", b"lease"), (True, "p", b"lease")],
)
def test_dead_letters_beside_a_recovery_loop_lead_to_mode_redis(
    client, call, tool, has_loop, priority, mode
) -> None:
    ask, [(first, _), *_] = client.execute_command, client.xrange("mail")
    ask("XGROUP", "CONFIG", "SET", "mail", "senders", "priority-field", priority)
    if has_loop:
        client.xautoclaim("mail", "senders", "w-1", 0)
    assert "mode redis" not in call(*tool).stdout
    ask("XNACK", "mail", "senders", "FATAL", "IDS", 1, first)

    paste(client, call(*tool).stdout.splitlines())

    assert ask("XGROUP", "CONFIG", "GET", "mail", "senders", "mode") == [b"mode", mode]
