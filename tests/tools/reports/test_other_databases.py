"""The tools name the other databases that have queues."""

import json
import socket

import pytest
from redis import Redis

from tests.docs.support.rules import printed
from tests.support.server_process import HOST
from tests.support.waiting import until

SAID = "Database 2 has 1 queue (celery), with 350 waiting jobs"


@pytest.fixture(autouse=True)
def celery(server, redis):
    with Redis(HOST, server.port, db=2) as other:
        other.lpush("celery", *range(300))
        other.lpush("celery\x06\x163", *range(50))
    redis.set("cached", 1)
    redis.move("cached", 1)


def test_the_hint_leads_to_the_jobs(call):
    headline, line = call("queues").splitlines()

    assert headline.startswith("No queues in this database")
    assert "350 jobs" in call(line.removeprefix(f"{SAID}: felixresp "))
    assert json.loads(call("queues --json"))["other_databases"] == [
        {
            "database": 2,
            "queues": 1,
            "names": ["celery"],
            "waiting": 350,
            "dead_letters": 0,
            "complete": True,
        }
    ]


def test_whatever_finds_nothing_names_it(call, reader):
    for line in ("workers", "cron", "tasks", "tasks celery", "queues --match c*"):
        assert SAID in call(line), line
    for tool in ("queues", "workers", "explain", "jobs list", "dead list", "find"):
        assert SAID in call(f"{tool} celery", status=1), tool
    for path in ("", "?q=cel", "workers", "cron", "tasks", "search?q=a"):
        assert SAID in reader.get(f"/{path}").text, path
    assert SAID in reader.get("/queue?key=celery").text
    assert "Database" not in call("queues other", status=1) + reader.get("/?q=x").text


@pytest.mark.usefixtures("mail")
def test_a_viewer_sees_it_beside_this_databases_queues(call, reader, redis, server):
    printed("viewer").create(redis, name="viewer", password="LOOK")
    url = server.url.replace("//", "//viewer:LOOK@")

    for text in (
        call("queues", url),
        call("explain celery", url, status=1),
        reader.sign_in("viewer", "LOOK").text,
    ):
        assert SAID in text
        assert f"viewer@{HOST}:{server.port}/2" in text
        assert "LOOK" not in text


def test_an_empty_list_counts_while_a_worker_waits(call, reader, server):
    with socket.create_connection((HOST, server.port)) as worker:
        worker.sendall(b"SELECT 3\r\nBRPOP <b>idle 0\r\n")
        until(lambda: "Database 3 has 1 queue (<b>idle):" in call("queues"))
        text = reader.get("/").text

    assert "Databases 2 and 3 have 2 queues, with 350 waiting jobs" in text
    assert "(<b>idle)" in text
