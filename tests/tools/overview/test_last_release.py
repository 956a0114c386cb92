"""The tools work against a server of the last release, which lacks the newer fields."""

from __future__ import annotations

import json

import pytest

from felixresp.cli import main
from tests.released.test_upgrade import old  # noqa: F401 (a fixture)
from tests.support.server_process import ServerProcess


@pytest.fixture
def server(old, tmp_path):  # noqa: F811
    with ServerProcess.start(tmp_path, wrapper=old) as process:
        yield process


@pytest.mark.slow
def test_every_view_works(tools):
    tools.ask("XGROUP CREATE s g 0 MKSTREAM", "XADD s 1-0 f v", "XADD s 2-0 f v")
    tools.ask("XPOLL s g w COUNT 1")

    for text in (
        tools.call("queues"),
        tools.call("queues --all"),
        tools.page("/").text,
    ):
        assert "1 queue is healthy" in text
    assert "1 job waiting, 1 running." in tools.call("explain s")
    assert "Waiting 1 Running 1" in tools.page("/queue?key=s").text
    page = tools.page("/entry?key=s&group=g&id=2-0")
    for text in (tools.call("explain s g 2-0"), page.text):
        assert "The job has not been delivered yet." in text
    assert json.loads(tools.call("explain s g --json"))["group"]["deliverable"] is None
    found = tools.metrics()
    assert found["group_waiting_entries g s"] == 1
    assert "group_deliverable_entries g s" not in found


@pytest.mark.slow
def test_a_queue_has_one_name_but_a_row_for_each_partition(tools):
    for key in ("mail:{0}", "mail:{1}"):
        tools.ask(f"XGROUP CREATE {key} g 0 MKSTREAM", f"XADD {key} 1-0 f v")
        tools.ask(f"XPOLL {key} g w", f"XNACK {key} g FATAL IDS 1 1-0 REASON gone")

    for text in (tools.call("queues", 3), tools.page("/").text):
        assert "2 of 2 queues need attention" in text
    assert "Dead 2 last hour: 2" in tools.page("/queue?key=mail").text
    assert "gone 2" in tools.page("/dead?key=mail").text
    assert tools.call("pause mail --yes") == "mail g is paused in 2 partitions."
    assert tools.call("dead redrive mail g --all --yes") == "2 redriven."


@pytest.mark.slow
def test_the_views_of_all_queues_say_what_they_need(tools, capsys):
    for path in ("/search?q=order-17", "/workers", "/cron"):
        assert "server of its own version or later" in tools.reader.get(path).text
    for words in (["find", "order-17"], ["workers"], ["cron"]):
        assert main([*words, "--url", tools.url]) == 1
        assert "too old" in capsys.readouterr().err
