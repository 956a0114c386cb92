"""The loads do the work that their titles name; rates are not looked at."""

from __future__ import annotations

from dataclasses import replace
from subprocess import CalledProcessError

import pytest
from redis import Redis

from tests.bench.harness.load import build, run
from tests.bench.loads import table
from tests.bench.loads.catalog import KEY, LOADS, USER, prepare, streams_of
from tests.bench.training import PRODUCTION
from tests.support.needs import REFERENCE_REDIS, needs
from tests.support.server_process import HOST, ServerProcess
from tests.support.waiting import until
from tests.support.wire import Wire

pytestmark = needs("gcc")
MESSAGES = 96
ALL = LOADS | PRODUCTION


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with ServerProcess.start(tmp_path_factory.mktemp("data")) as running:
        yield running


@pytest.fixture
def admin(server):
    with Redis(HOST, server.port, decode_responses=True, protocol=2) as client:
        client.flushall()
        client.config_resetstat()
        client.acl_log_reset()
        yield client


def in_modes(*modes):
    return [name for name, load in ALL.items() if load.shape.mode in modes]


def run_small(server, load):
    """With at most ten workers, who read as many streams each as in the benchmark."""
    workers = min(load.shape.consumers, 10)
    streams = min(load.shape.streams, workers * load.shape.reads) or 1
    load = replace(load, shape=replace(load.shape, consumers=workers, streams=streams))
    with Wire(server.port) as wire:
        shape = prepare(wire, server.port, load, MESSAGES)
        run(build(), server.port, KEY, shape)
    return shape


def calls(admin, command):
    return admin.info("commandstats")[f"cmdstat_{command.lower()}"]["calls"]


@pytest.mark.long
@pytest.mark.parametrize("name", in_modes("loop", "drain"))
def test_jobs_are_spread_over_the_streams_and_acked(server, admin, name):
    load = ALL[name]

    shape = run_small(server, load)

    keys = streams_of(shape)
    groups = [admin.xinfo_groups(key)[0] for key in keys]
    # Not the lengths, as a queue drops its entries. Before the first read it is nil.
    read = [group["entries-read"] or 0 for group in groups]
    assert sum(read) == MESSAGES + load.running
    assert max(read) - min(read) <= 1
    assert {(group["lag"], group["pending"]) for group in groups} == {(0, load.running)}


@pytest.mark.long
@pytest.mark.parametrize("name", in_modes("repeat"))
def test_a_command_runs_once_for_each_message(server, admin, name):
    shape = run_small(server, ALL[name])

    assert calls(admin, shape.words[0]) == MESSAGES


def test_each_transaction_stores_a_job_of_its_own(server, admin):
    run_small(server, LOADS["multi"])

    assert len(admin.keys("job:*")) == admin.llen("q:mail") == MESSAGES


def test_a_queue_drops_its_finished_jobs(server, admin):
    run_small(server, LOADS["queue-2k"])

    until(lambda: admin.xlen(KEY) == 0)


def test_the_list_is_emptied(server, admin):
    run_small(server, LOADS["list-brpop"])

    assert (calls(admin, "LPUSH"), admin.llen(KEY)) == (MESSAGES, 0)


def test_workers_look_for_idle_jobs_before_each_read(server, admin):
    run_small(server, LOADS["claim-loop"])

    assert 0 < calls(admin, "XACK") <= calls(admin, "XAUTOCLAIM")


@pytest.mark.parametrize(
    ("name", "command"),
    [("acl-small", "xack"), ("acl-multi", "hset"), ("acl-script", "zadd")],
)
def test_a_load_fails_if_its_user_lacks_a_permission(server, admin, name, command):
    load = LOADS[name]

    with pytest.raises(CalledProcessError):
        run_small(server, replace(load, rules=(*load.rules, f"-{command}")))

    assert (USER, command) in {(e["username"], e["object"]) for e in admin.acl_log()}


@pytest.mark.long
@needs(REFERENCE_REDIS, "initdb")
@pytest.mark.parametrize(
    "name",
    [
        *("acl-small", "drain-queue-2k", "drain-2k-32kb"),
        *("sec-small", "router-small", "pg-small"),
    ],
)
def test_each_setup_has_a_row(monkeypatch, name):
    load = replace(LOADS[name], shape=replace(LOADS[name].shape, messages=MESSAGES))
    monkeypatch.setitem(LOADS, name, load)

    *_, header, rule, row = table.measure([name], rounds=2, seconds=0.01)

    assert row.startswith(f"| {load.title} |")
    assert header.count("|") == rule.count("|") == row.count("|")
