"""The commands that the tools print can be pasted, and reach the same server."""

import re
import shlex
import subprocess

import pytest
from redis import Redis

from felixresp.client.url import ServerUrl
from felixresp.tools.display.hints import hint, hints_for, redis_hint
from tests.cli.calls import Calls
from tests.support.needs import find, needs
from tests.support.server_process import HOST
from tests.tools.web.reader import Reader


@pytest.fixture
def second(tools, server):
    """A client of database 2."""
    tools.ask("ACL SETUSER ann reset on >SECRET ~* +@all")
    with Redis(HOST, server.port, db=2, protocol=2) as client:
        yield client


def fail_a_job(client, queue):
    ask = client.execute_command
    client.xgroup_create(queue, "my group", 0, mkstream=True)
    ask("XGROUP", "CONFIG", "SET", queue, "my group", "max-dead-letters", 1)
    client.xadd(queue, {"task": "-send"}, id="1-0")
    client.xreadgroup("my group", "w", {queue: ">"})
    ask("XNACK", queue, "my group", "FATAL", "IDS", 1, "1-0", "REASON", "bounced")


@pytest.mark.slow
@pytest.mark.parametrize("queue", ["it's $mail *", "-mail", "redis://mail"])
def test_printed_hints_run_in_the_same_database(server, second, queue):
    fail_a_job(second, queue)
    call = Calls(server.url)
    call.environment["FELIXRESP_PASSWORD"] = "SECRET"
    url = f"redis://ann@{HOST}:{server.port}?db=2&password=SECRET"
    printed = call("queues", url).stdout
    seen = set()
    while left := set(re.findall(r": felixresp (.+)", printed)) - seen:
        seen.add(line := min(left))
        words = shlex.split(re.sub("^dead (redrive|discard)", r"\g<0> --dry-run", line))
        done = call(*words)
        assert (done.returncode in (0, 3), done.stderr) == (True, ""), line
        assert f"--url redis://ann@{HOST}:{server.port}/2" in line
        if "--dry-run" in words:
            assert "1 dead letter: nothing was changed" in done.stdout
        printed += done.stdout
    for command in ("explain", "dead list", "dead show", "dead redrive"):
        assert any(line.startswith(command) for line in seen)
    assert "SECRET" not in printed


def test_a_hint_keeps_the_password_of_the_variable(server, second):
    fail_a_job(second, "mail")
    second.execute_command("ACL", "SETUSER", "ann", "-xdlq|redrive")
    call = Calls(f"redis://ann:SECRET@{HOST}:{server.port}/2")
    line = call.lines("dead", "list", "mail")[-1].partition(": felixresp")[2]
    assert "SECRET" not in line
    assert "User ann has no permissions" in call(*shlex.split(line), "--yes").stderr


@needs("redis-cli")
def test_the_command_on_a_page_runs_in_the_same_database(server, second):
    fail_a_job(second, "mail")
    with Reader(f"redis://{HOST}:{server.port}/2") as reader:
        page = reader.get("/ask?do=discard&key=mail&id=1-0")
    words = shlex.split(re.search("redis-cli (.+ 1-0)", page.text)[1])
    assert subprocess.check_output([find("redis-cli"), *words], timeout=30) == b"1\n"


@pytest.mark.parametrize(
    ("given", "shown"),
    [
        ("redis://:SECRET@db", "redis://db:6379"),
        (
            "redis://?host=db&port=7&username=a%40b&password=SECRET",
            "redis://a%40b@db:7",
        ),
        ("redis://[::1]:7/1?db=3&Password=SECRET#SECRET", "redis://[::1]:7/3"),
        ("unix://ann:SECRET@/run/a%20b?db=2", "unix://ann@/run/a%20b?db=2"),
        (
            "rediss://db?ssl_certfile=/c.pem&ssl_password=SECRET",
            "rediss://db:6379?ssl_certfile=/c.pem",
        ),
    ],
)
def test_a_hint_has_the_url_without_any_password(given, shown):
    with hints_for(ServerUrl.parse(given)):
        assert shlex.split(hint("queues")) == ["felixresp", "queues", "--url", shown]
        assert "SECRET" not in redis_hint("PING")


def test_the_default_server_is_named_only_for_another_database():
    with hints_for(ServerUrl.parse("redis://db:7"), is_default=True):
        assert hint("queues", all=True) == "felixresp queues --all"
        assert hint("queues", database=2) == "felixresp queues --url redis://db:7/2"
